"""Commit the start of each at-most-once job just before its handler runs, so that a crash spares the others."""

import asyncio
import math
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from queue import SimpleQueue

from django_pgbroker import telemetry
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import Outcome
from django_pgbroker.domain.stops import Stop
from django_pgbroker.runtime.db.connections import describe_error
from django_pgbroker.runtime.db.shared_connection import Borrow
from django_pgbroker.store.leases import record_starts
from django_pgbroker.worker.handlers.executor import microseconds_since
from django_pgbroker.worker.handlers.logins import REST_SECONDS

#: How often a slot that waits for the commit checks whether its job has been stopped.
_CHECK_SECONDS = 0.25

#: The pause before the second try. A heartbeat locks all of the worker's jobs for less than this.
RETRY_SECONDS = 0.02

_LOG_INTERVAL_SECONDS = 60.0

#: Older successes have been acknowledged.
_MAX_SUCCESSES = 2000

type _Request = tuple[Sequence[ClaimedJob], Future[set[int]]]


class StartRecorder:
    """Record the starts of all waiting threads and tasks in one statement, with the successes of their last jobs.

    After a crash, only the last job of each slot is then in doubt. Any thread can call the methods. ``borrow`` lends a
    connection for one statement.
    """

    def __init__(
        self,
        borrow: Borrow,
        lease_seconds: float,
        find_claim: Callable[[int], ClaimedJob | None],
        find_stop: Callable[[int], Stop | None],
    ) -> None:
        self._find_claim = find_claim
        self._find_stop = find_stop
        self._borrow = borrow
        self._lease_seconds = lease_seconds
        self._requests: SimpleQueue[_Request | None] = SimpleQueue()
        self._successes: deque[tuple[int, int]] = deque(maxlen=_MAX_SUCCESSES)
        self._logged_at = -math.inf

    def start(self) -> None:
        threading.Thread(target=self._run, name="pgbroker-starts", daemon=True).start()

    def stop(self) -> None:
        self._requests.put(None)

    def record(self, claims: Sequence[ClaimedJob]) -> list[ClaimedJob]:
        """Return the claims that may start now. The caller must have a free slot for them, and release the others."""
        future = self._submit(claims)
        while not (future.done() or all(self._find_stop(claim.lease_token) for claim in claims)):
            with suppress(TimeoutError):
                future.result(_CHECK_SECONDS)
        return self._list_startable(claims, future)

    async def arecord(self, claims: Sequence[ClaimedJob]) -> list[ClaimedJob]:
        future = self._submit(claims)
        try:
            await asyncio.wrap_future(future)
        except asyncio.CancelledError:
            return []
        return self._list_startable(claims, future)

    def finish(self, result: AttemptResult, began: float) -> AttemptResult:
        """Remember a success until the next start. Otherwise a crash before its poll cycle would make a dead letter.

        Return the result with the time since ``began``, because the wait for the commit limits how much to prefetch.
        """
        if result.outcome is Outcome.COMPLETED:
            self._successes.append((result.job_id, result.lease_token))
        return result._replace(run_microseconds=microseconds_since(began))

    def _submit(self, claims: Sequence[ClaimedJob]) -> Future[set[int]]:
        future: Future[set[int]] = Future()
        self._requests.put((claims, future))
        return future

    def _list_startable(self, claims: Sequence[ClaimedJob], future: Future[set[int]]) -> list[ClaimedJob]:
        recorded = future.result() if not future.cancel() and future.done() else set()
        return [claim for claim in claims if claim.id in recorded and not self._find_stop(claim.lease_token)]

    def _run(self) -> None:
        while True:
            requests = [self._requests.get()]
            while not self._requests.empty():
                requests.append(self._requests.get())
            waiting = [each for each in requests if each and each[1].set_running_or_notify_cancel()]
            recorded = self._commit([claim for claims, _ in waiting for claim in claims]) if waiting else set()
            for _, future in waiting:
                future.set_result(recorded)
            if None in requests:
                return

    def _commit(self, claims: Sequence[ClaimedJob]) -> set[int]:
        recorded: set[int] = set()
        try:
            for pause in (0, RETRY_SECONDS):
                if missing := [claim for claim in claims if claim.id not in recorded]:
                    time.sleep(pause)
                    with self._borrow() as gateway:
                        recorded |= record_starts(gateway, missing, self._take_successes(), self._lease_seconds)
        except Exception as error:
            if (now := time.monotonic()) - self._logged_at >= _LOG_INTERVAL_SECONDS:
                self._logged_at = now
                message = "Could not record the start of at-most-once jobs. They return to their queue."
                telemetry.warning("worker.starts_not_recorded", f"{message} Error: {describe_error(error)}")
            time.sleep(REST_SECONDS)
        return recorded

    def _take_successes(self) -> list[ClaimedJob]:
        """Return the claims of the successes that no poll cycle has acknowledged yet."""
        successes = [self._successes.popleft() for _ in range(len(self._successes))]
        find = self._find_claim
        return [claim for job_id, token in successes if (claim := find(job_id)) and claim.lease_token == token]
