"""The timing and batch size of a maintenance task."""

import random
import time

from django_pgbroker.maintenance.duty import MaintenanceTask
from django_pgbroker.runtime.backoff_timer import BackoffTimer

#: Processes that start together spread their first ticks over this long.
_STAGGER_SECONDS = 2.0

#: The pause after a task has used all its consecutive ticks and has more work. Other tasks run meanwhile.
_BREATH_SECONDS = 0.1

#: The longest backoff of a failing task, and the interval at which its failures are logged.
_FAILURE_CAP_SECONDS = 60.0

#: After this many failures in a row, the worker reports that it is not ready.
_FAILING_AFTER = 3

#: A reduced batch size grows back to its full size in this many successful ticks.
_RESTORE_STEPS = 20


class Pace:
    """The next run time and the batch size of one task.

    The local clock only decides when to poll. The database's clock decides which rows are due.
    """

    def __init__(self, duty: MaintenanceTask) -> None:
        self.duty = duty
        self.batch = duty.batch_size
        self.failures = 0
        #: Whether errors other than timeouts keep the task from running.
        self.is_failing = False
        self.due_at = time.monotonic() + _draw(0, min(duty.interval_seconds, _STAGGER_SECONDS))
        self._backoff = BackoffTimer(first_seconds=1.0, cap_seconds=_FAILURE_CAP_SECONDS)
        self._told_at = float("-inf")
        self._succeeded_at = float("-inf")
        self._has_more = False

    @property
    def must_run(self) -> bool:
        """Whether the task runs without a check for work: it is new, failed, unfinished, or was skipped for long."""
        is_overdue = time.monotonic() - self._succeeded_at >= self.duty.max_skip_seconds
        return is_overdue or self._has_more or self.failures > 0

    @property
    def wait_seconds(self) -> float:
        """The time until the next tick, or zero if it is due."""
        return max(self.due_at - time.monotonic(), 0.0)

    def come_again(self, has_more: bool) -> None:
        """Schedule the next tick, after this process or another has run the task."""
        self._has_more = has_more
        seconds = self.duty.interval_seconds
        self._wait(min(_BREATH_SECONDS, seconds) if has_more else seconds * _draw(0.9, 1.1))

    def record_success(self) -> bool:
        """Record a successful tick. Return whether the previous one had failed."""
        has_recovered = self.failures > 0
        self._succeeded_at = time.monotonic()
        self.failures = 0
        self.is_failing = False
        self._backoff.reset()
        self._told_at = float("-inf")
        self.batch = min(self.batch + max(self.duty.batch_size // _RESTORE_STEPS, 1), self.duty.batch_size)
        return has_recovered

    def record_failure(self, is_timeout: bool) -> bool:
        """Back off, and halve the batch size after a timeout. Return whether to log the failure."""
        self.failures += 1
        self.is_failing = self.failures >= _FAILING_AFTER and not is_timeout
        if is_timeout:
            self.batch = max(self.batch // 2, 1)
        self._wait(self._backoff.next_seconds())
        is_time = time.monotonic() - self._told_at >= _FAILURE_CAP_SECONDS
        if is_time:
            self._told_at = time.monotonic()
        return is_time

    def _wait(self, seconds: float) -> None:
        self.due_at = time.monotonic() + seconds


def _draw(low: float, high: float) -> float:
    return random.uniform(low, high)  # noqa: S311 - jitter, not a secret
