"""Save the stacks of running handlers with their logs."""

import threading
import time
from collections.abc import Collection

from django_pgbroker import telemetry
from django_pgbroker.domain.job_logs import LogLine, StackCause
from django_pgbroker.worker.handlers.log_capture import limit_message
from django_pgbroker.worker.pools.base import Pools
from django_pgbroker.worker.state import WorkerState


class StackRecorder:
    """Used by the timeout monitor and the lease keeper, in their threads."""

    def __init__(self, pools: Pools, state: WorkerState) -> None:
        self._pools = pools
        self._state = state
        self._lock = threading.Lock()

    def record(self, lease_tokens: Collection[int], cause: StackCause) -> None:
        """Record the stacks of those handlers that are running. Never raises."""
        if not lease_tokens:
            return
        try:
            with self._lock:
                claims = {each.claim.lease_token: each.claim for each in self._pools.running()}
                stacks = self._pools.read_stacks(claims.keys() & lease_tokens)
            for token, text in stacks.items():
                line = LogLine(time.time(), "", cause.value, limit_message(text))
                self._state.logs.add(claims[token], line, is_stack=True)
        except Exception as error:
            telemetry.warning("stack.not_read", "Could not read the stack of a handler.", exc_info=error)
        self._state.inbox.wake()
