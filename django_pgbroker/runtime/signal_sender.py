"""Send Django signals and call failure hooks in a background thread, so that slow receivers don't delay jobs."""

import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import replace
from typing import Any, NamedTuple

from django.db import connections
from django.dispatch import Signal

from django_pgbroker import telemetry
from django_pgbroker.domain.batches import BATCH_BYTES, SMALL_BYTES
from django_pgbroker.domain.failures.tracebacks import quote_error
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.records import JobFailure
from django_pgbroker.domain.redaction import Secrets
from django_pgbroker.runtime.db.django_connections import has_open_transaction, leave_standby, leave_tenant_schema
from django_pgbroker.runtime.django_internals import commit_callbacks
from django_pgbroker.runtime.redaction import redact_log_records, redacting
from django_pgbroker.tenancy import Scoped, scope_of_job

#: The maximum backlog. Further signals are dropped.
MAX_WAITING = 10_000

#: A hook that takes longer is logged once.
SLOW_SECONDS = 30.0

#: The thread exits after this idle time.
_IDLE_SECONDS = 5.0


class SignalCall(NamedTuple):
    """A signal that is waiting to be sent."""

    signal: Signal
    sender: object
    kwargs: dict[str, Any]

    @property
    def name(self) -> str:
        """A description for the log."""
        return "A signal receiver"

    def deliver(self) -> None:
        """Send the signal. Django logs the exceptions of receivers."""
        with Scoped(scope_of_job(self.kwargs.get("tenant"))):
            responses = self.signal.send_robust(self.sender, **self.kwargs)
        for _, response in responses:
            if isinstance(response, Exception):
                leave_standby(response)


class HookCall(NamedTuple):
    """A failure hook that is waiting to be called."""

    option: str
    hook: Callable[[JobFailure], object]
    failure: JobFailure
    about: JobIdentity
    #: Called on delivery, because it can run upcasters and read a storage.
    load_arguments: Callable[[], Mapping[str, Any]] | None = None
    secrets: Secrets | None = None
    #: The size of the arguments that it keeps in memory.
    size: int = 0

    @property
    def name(self) -> str:
        """A description for the log."""
        return f"The {self.option} hook of {self.failure.job_type}"

    def deliver(self) -> None:
        """Call the hook and log any exception."""
        redact_log_records()
        with Scoped(scope_of_job(self.failure.tenant)), redacting(self.secrets):
            self._call()

    def _call(self) -> None:
        failure = self.failure
        try:
            if self.load_arguments is not None:
                with suppress(Exception):  # The job failed with the same error. The hook gets the stored form.
                    failure = replace(failure, arguments=self.load_arguments())
            self.hook(failure)
        except BaseException as error:
            leave_standby(error)
            telemetry.error(
                "hook.failed", f"{self.name} raised {quote_error(error).rstrip('.')}.", exc_info=error, about=self.about
            )


class SignalSender:
    """A bounded queue of signals and hook calls, and a daemon thread that runs only while there is work."""

    def __init__(self, max_waiting: int = MAX_WAITING, slow_seconds: float = SLOW_SECONDS) -> None:
        self._max_waiting = max_waiting
        self._slow_seconds = slow_seconds
        self._current: tuple[str, float] | None = None
        self._logged_slow: set[str] = set()
        self._changed = threading.Condition()
        self._waiting: deque[SignalCall | HookCall] = deque()
        self._is_running = False
        self._is_sending = False
        self._has_logged_drop = False

    def put(self, calls: Sequence[SignalCall | HookCall]) -> None:
        """Queue deliveries without blocking. If the queue is full, drop them and log that once."""
        self._log_if_slow()
        with self._changed:
            room = self._max_waiting - len(self._waiting)
            self._waiting.extend(calls[:room])
            if not self._is_running:
                threading.Thread(target=self._run, name="pgbroker-signals", daemon=True).start()
                self._is_running = True
            self._changed.notify_all()
            should_log = len(calls) > room and not self._has_logged_drop
            self._has_logged_drop = self._has_logged_drop or should_log
        if should_log:
            message = (
                "Signal receivers are too slow. Signals are dropped while the backlog is full. This is logged "
                "only once."
            )
            telemetry.warning("signals.dropped", message, waiting=self._max_waiting)

    @property
    def waiting_bytes(self) -> int:
        with self._changed:
            return sum(call.size for call in self._waiting if isinstance(call, HookCall))

    def flush(self, timeout: float) -> bool:
        """Wait until the queue is empty. Return ``False`` on timeout."""
        with self._changed:
            is_done = self._changed.wait_for(lambda: not (self._waiting or self._is_sending), timeout)
        self._log_if_slow()
        return is_done

    def _log_if_slow(self) -> None:
        """Log a slow delivery once. This is checked whenever a delivery is added or finishes."""
        if (current := self._current) is None or time.monotonic() - current[1] <= self._slow_seconds:
            return
        name = current[0]
        with self._changed:
            if name in self._logged_slow:
                return
            self._logged_slow.add(name)
        message = f"{name} has been running for over {self._slow_seconds:g}s and is delaying other signals and hooks."
        telemetry.warning("hook.slow", message)

    def _run(self) -> None:
        try:
            while call := self._take():
                _clean_up_connections()
                self._current = (call.name, time.monotonic())
                # send_robust() doesn't catch SystemExit, which would end this thread.
                with suppress(BaseException):
                    call.deliver()
                self._log_if_slow()
                self._current = None
                with self._changed:
                    is_idle = not self._waiting
                if is_idle:
                    _discard_connections()
        finally:
            connections.close_all()

    def _take(self) -> SignalCall | HookCall | None:
        """Wait for the next delivery. Return ``None`` after the idle time, when the thread should exit."""
        with self._changed:
            self._is_sending = False
            self._changed.notify_all()
            idle_at = time.monotonic() + _IDLE_SECONDS
            while not self._waiting:
                if not self._changed.wait(max(idle_at - time.monotonic(), 0.0)) and not self._waiting:
                    self._is_running = False
                    return None
            self._is_sending = True
            return self._waiting.popleft()


def _clean_up_connections() -> None:
    """Discard connections that the previous receiver left broken or in a transaction."""
    for wrapper in connections.all(initialized_only=True):
        leave_tenant_schema(wrapper)
        if wrapper.connection is None:
            continue
        if has_open_transaction(wrapper) or not wrapper.autocommit:
            _discard(wrapper)
        elif wrapper.errors_occurred:
            wrapper.close_if_unusable_or_obsolete()


def _discard_connections() -> None:
    """Close this thread's connections while it is idle, because the server could drop them unnoticed."""
    for wrapper in connections.all(initialized_only=True):
        _discard(wrapper)


def _discard(wrapper: Any) -> None:
    commit_callbacks(wrapper).clear()
    with suppress(Exception):
        wrapper.close()
    del connections[wrapper.alias]


#: While set, deliveries are appended to this list. The sender's thread cannot see the data of a test's transaction.
captured: ContextVar[list[SignalCall | HookCall] | None] = ContextVar("pgbroker_captured_signals", default=None)


def send_later(calls: Sequence[SignalCall | HookCall]) -> None:
    """Send signals and call hooks from the background thread. Never blocks or raises."""
    if (deliveries := captured.get()) is not None:
        deliveries += calls
    elif calls:
        _sender.put(calls)


def has_room_for(size: int) -> bool:
    """Return whether another hook call can keep arguments of this size while it waits."""
    return size <= SMALL_BYTES or _sender.waiting_bytes < BATCH_BYTES


def flush_signals(timeout: float) -> bool:
    """Wait until all signals are sent. Return ``False`` on timeout."""
    return _sender.flush(timeout)


_sender = SignalSender()
