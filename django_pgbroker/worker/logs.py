"""Buffer the log records and stacks of in-flight jobs, and save those that are kept."""

import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.job_logs import LONG_SECONDS, MAX_CHARACTERS, MAX_RECORDS, LogLine, LogUpdate, is_log_kept
from django_pgbroker.domain.payload import count_bytes
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.job_logs import save_logs
from django_pgbroker.store.transfers import UPLOAD_BYTES

#: The time between two saves of a running job's log.
_INTERVAL_SECONDS = 1.0

#: How often to try a finished job whose row is locked.
_TRIES = 5

#: After an error, logs are dropped for this long, so that a locked or full table doesn't slow the worker down.
_PAUSE_SECONDS = 60.0


class _Log:
    """The newest lines of one attempt. It has no lock, because a handler can be interrupted while it would hold one."""

    def __init__(self, claim: ClaimedJob, is_stack: bool, now: float) -> None:
        self.claim = claim
        self.is_stack = is_stack
        self.created_at = now
        self.is_kept = is_stack
        self.is_finished = False
        self.tries_left = _TRIES
        # Handlers append to these.
        self._new: deque[LogLine] = deque()
        self._new_size = 0
        self._skipped = 0
        # The rest belongs to the main thread.
        self._taken = 0
        self._sizes: deque[tuple[int, int]] = deque()
        self._unsaved: dict[int, LogLine] = {}
        self._first_saved = 1

    @property
    def has_unsaved(self) -> bool:
        return bool(self._new or self._unsaved)

    def add(self, line: LogLine) -> None:
        size = len(line.message)
        self._new.append(line)
        self._new_size += size
        while (len(self._new) > MAX_RECORDS or self._new_size > MAX_CHARACTERS) and self._pop():
            self._skipped += 1

    def _pop(self) -> LogLine | None:
        try:
            line = self._new.popleft()
        except IndexError:
            return None
        size = len(line.message)
        self._new_size -= size
        return line

    def take_update(self) -> LogUpdate:
        """Number the new lines. They are returned again until ``mark_saved()`` is called."""
        for _ in range(len(self._new)):
            if line := self._pop():
                self._taken += 1
                number = self._taken + self._skipped
                self._unsaved[number] = line
                self._sizes.append((number, len(line.message)))
        total = sum(size for _, size in self._sizes)
        while len(self._sizes) > MAX_RECORDS or total > MAX_CHARACTERS:
            number, size = self._sizes.popleft()
            self._unsaved.pop(number, None)
            total -= size
        first = self._sizes[0][0] if self._sizes else self._first_saved
        return LogUpdate(self.claim, self.is_stack, self._unsaved, range(self._first_saved, first))

    def mark_saved(self, update: LogUpdate) -> None:
        for number in update.lines:
            del self._unsaved[number]
        self._first_saved = update.dropped.stop


class LogBuffer:
    """Any thread can add lines. The main thread reports outcomes and saves.

    Args:
        find_claim: Returns the in-flight claim of a job ID.
    """

    def __init__(self, find_claim: Callable[[int], ClaimedJob | None]) -> None:
        self._keeps_all = get_settings().job_logs == "all"
        self._find_claim = find_claim
        #: By fencing token and ``is_stack``.
        self._logs: dict[tuple[int, bool], _Log] = {}
        self._is_urgent = False
        self._next_save_at = self._paused_until = 0.0

    def add(self, claim: ClaimedJob, line: LogLine, is_stack: bool = False) -> None:
        """Add a line. One that arrives after the attempt's outcome, as from an abandoned handler, is ignored."""
        key = (claim.lease_token, is_stack)
        if (log := self._logs.get(key)) is None:
            if not self._is_in_flight(claim):
                return
            log = self._logs.setdefault(key, _Log(claim, is_stack, time.monotonic()))
        if not log.is_finished:
            log.add(line)
        if is_stack:
            self._is_urgent = True

    def finish(self, results: Sequence[AttemptResult]) -> None:
        """Keep or drop the logs of attempts that have ended."""
        for result in results if self._logs else ():
            if log := self._logs.get(key := (result.lease_token, False)):
                if self._keeps_all or is_log_kept(result) or self._is_kept(log):
                    log.is_kept = log.is_finished = self._is_urgent = True
                else:
                    del self._logs[key]

    def save(self, gateway: Gateway, *, is_last: bool = False, on_batch: Callable[[], None] = lambda: None) -> None:
        """Save the logs of finished attempts at once, and those of long attempts once per interval.

        Raises:
            psycopg.Error: The connection was lost. The logs are saved by a later call.
        """
        if not self._logs:
            return
        now = time.monotonic()
        is_due = is_last or now >= self._next_save_at
        if not (is_due or self._is_urgent):
            return
        self._is_urgent = False
        logs = [log for log in list(self._logs.values()) if is_due or log.is_finished or log.is_stack]
        for batch in _split([log for log in logs if log.has_unsaved and self._is_kept(log)]):
            if now >= self._paused_until:
                self._save_batch(gateway, batch)
                on_batch()
        if is_due:
            self._next_save_at = time.monotonic() + _INTERVAL_SECONDS
        for log in logs:
            if not self._is_in_flight(log.claim):
                log.tries_left -= is_due
                if not (log.has_unsaved and log.is_kept and log.tries_left and now >= self._paused_until):
                    del self._logs[log.claim.lease_token, log.is_stack]

    def _save_batch(self, gateway: Gateway, batch: Sequence[tuple[_Log, LogUpdate]]) -> None:
        try:
            saved = save_logs(gateway, [update for _, update in batch])
        except psycopg.Error as error:
            if gateway.connection.closed:
                raise
            self._paused_until = time.monotonic() + _PAUSE_SECONDS
            # The error's details can quote a record.
            message = f"Could not save job logs. Dropping them for {_PAUSE_SECONDS:g}s. Error: "
            telemetry.warning("logs.not_saved", message + (error.diag.message_primary or type(error).__name__))
            return
        for log, update in batch:
            if (log.claim.lease_token, log.is_stack) in saved:
                log.mark_saved(update)

    def _is_kept(self, log: _Log) -> bool:
        if not log.is_kept and self._is_in_flight(log.claim):
            log.is_kept = self._keeps_all or time.monotonic() - log.created_at >= LONG_SECONDS
        return log.is_kept

    def _is_in_flight(self, claim: ClaimedJob) -> bool:
        current = self._find_claim(claim.id)
        return current is not None and current.lease_token == claim.lease_token


def _split(logs: Sequence[_Log]) -> Iterator[list[tuple[_Log, LogUpdate]]]:
    """Yield batches that a slow network carries in time. A long log is split between its lines."""
    batch: list[tuple[_Log, LogUpdate]] = []
    size = 0
    for log in logs:
        update = log.take_update()
        lines: dict[int, LogLine] = {}
        for number, line in list(update.lines.items()):
            if size >= UPLOAD_BYTES:
                yield [*batch, (log, update._replace(lines=lines))]
                batch, size, lines = [], 0, {}
            lines[number] = line
            size += count_bytes(line.message) + 100
        batch.append((log, update._replace(lines=lines)))
    if batch:
        yield batch
