"""Start, restart and stop the worker processes of ``pgbroker_worker --processes``.

The supervisor holds no connection, and each worker is a new interpreter. It stops workers through a control pipe and
not with signals, because a service manager may signal all processes too, and a second signal means abort.
"""

import logging
import os
import select
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

from django_pgbroker import telemetry
from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.runtime.stopping import Stopping
from django_pgbroker.worker.handlers.debugger import subprocess_stdin
from django_pgbroker.worker.options import BURST_INTERVAL_SECONDS
from django_pgbroker.worker.shutdown import RECYCLED

MAX_PROCESSES = 64

#: The exit status of a worker that an operator stopped. It is not restarted.
STOPPED_BY_OPERATOR = 3

#: The restart backoff is reset after a worker has run for this long.
_STABLE_SECONDS = 60.0

_FIRST_WAIT_SECONDS = 1.0
_MAX_WAIT_SECONDS = 30.0

DRAIN = b"d"
ABORT = b"a"


@dataclass
class WorkerSlot:
    """The state of one numbered worker across restarts."""

    number: int
    process: subprocess.Popen[bytes] | None = None
    control_pipe: int = -1
    started_at: float = 0.0
    due_at: float = 0.0
    status: int = 0
    is_finished: bool = False
    #: It had nothing left to do, and starts again only if another worker is still running at ``due_at``.
    is_idle: bool = False
    backoff: BackoffTimer = field(default_factory=lambda: BackoffTimer(_FIRST_WAIT_SECONDS, _MAX_WAIT_SECONDS))


class Supervisor:
    """Keep ``processes`` workers running. With ``until_empty``, a worker that exits with 0 is not restarted.

    ``command`` returns a worker's command line from its number (starting at 1) and its control pipe's descriptor.
    When all workers have finished, they start again if ``has_new_jobs()``. With ``is_burst``, those that have finished
    also start again every minute while another runs, because that one may not serve their database.
    """

    def __init__(
        self,
        processes: int,
        command: Callable[[int, int], Sequence[str]],
        *,
        until_empty: bool = False,
        is_burst: bool = False,
        has_new_jobs: Callable[[], bool] = lambda: False,
        shares_stdin: bool = False,
    ) -> None:
        self.stopping = Stopping()
        self._command = command
        self._until_empty = until_empty
        self._is_burst = is_burst
        self._has_new_jobs = has_new_jobs
        self._stdin = None if shares_stdin else subprocess_stdin()
        self._slots = [WorkerSlot(number) for number in range(1, processes + 1)]
        self._sent_commands: set[bytes] = set()

    def run(self) -> int:
        """Run until every worker has exited, and return their highest exit status. Call this in the main thread.

        A worker that an operator stopped counts as 0, and a killed worker as 128 plus the signal number.
        """
        with self.stopping.on_signals(), _woken_by_signals() as woken:
            telemetry.info("supervisor.started", "Starting worker processes.", processes=len(self._slots))
            while self._is_busy() or self._start_over():
                self._fill_slots()
                _wait(woken, self._seconds_to_next_start())
                self._forward_commands()
                self._reap()
        status = max(slot.status for slot in self._slots)
        telemetry.info("supervisor.stopped", "All worker processes have exited.", status=status)
        return status

    def _is_busy(self) -> bool:
        is_draining = self.stopping.drain.is_set()
        return any(slot.process or not (slot.is_finished or slot.is_idle or is_draining) for slot in self._slots)

    def _start_over(self) -> bool:
        if not self._until_empty or self.stopping.drain.is_set() or not self._has_new_jobs():
            return False
        self._slots = [WorkerSlot(slot.number) for slot in self._slots]
        return not self.stopping.drain.is_set()

    def _vacant_slots(self) -> list[WorkerSlot]:
        if self.stopping.drain.is_set():
            return []
        return [slot for slot in self._slots if not (slot.process or slot.is_finished)]

    def _seconds_to_next_start(self) -> float | None:
        vacant = self._vacant_slots()
        return max(0.0, min(slot.due_at for slot in vacant) - time.monotonic()) if vacant else None

    # -------------------------------------------------------------------------------------------- start

    def _fill_slots(self) -> None:
        for slot in self._vacant_slots():
            if slot.due_at <= time.monotonic():
                self._start(slot)

    def _start(self, slot: WorkerSlot) -> None:
        slot.started_at, slot.is_idle = time.monotonic(), False
        try:
            reader, writer = os.pipe()
        except OSError as error:
            self._schedule_restart(slot, f"Could not start a worker process: {error}", status=1)
            return
        try:
            # A separate session, so that Ctrl-C reaches only the supervisor, and a debugger can read the terminal.
            slot.process = subprocess.Popen(  # noqa: S603 - the command line of this process
                self._command(slot.number, reader), stdin=self._stdin, pass_fds=[reader], start_new_session=True
            )
            slot.control_pipe = writer
        except OSError as error:
            os.close(writer)
            self._schedule_restart(slot, f"Could not start a worker process: {error}", status=1)
        finally:
            os.close(reader)

    def _schedule_restart(self, slot: WorkerSlot, message: str, status: int) -> None:
        now = time.monotonic()
        if now - slot.started_at >= _STABLE_SECONDS:
            slot.backoff.reset()
        wait = slot.backoff.next_seconds()
        slot.status, slot.due_at = status, now + wait
        level = logging.WARNING if status else logging.INFO
        telemetry.emit(
            level, "supervisor.worker_restarted", f"{message}. Restarting in {wait:.1f}s.", process=slot.number
        )

    # -------------------------------------------------------------------------------------------- stop and restart

    def _forward_commands(self) -> None:
        for command, flag in ((DRAIN, self.stopping.drain), (ABORT, self.stopping.abort)):
            if flag.is_set() and command not in self._sent_commands:
                self._sent_commands.add(command)
                for slot in self._slots:
                    if slot.process:
                        with suppress(BrokenPipeError):
                            os.write(slot.control_pipe, command)

    def _reap(self) -> None:
        for slot in self._slots:
            if slot.process and (code := slot.process.poll()) is not None:
                os.close(slot.control_pipe)
                slot.process = None
                self._handle_exit(slot, code)

    def _handle_exit(self, slot: WorkerSlot, code: int) -> None:
        if code == STOPPED_BY_OPERATOR:
            slot.status, slot.is_finished = 0, True
        elif code == RECYCLED:
            # Replace it at once, unless the supervisor is stopping.
            slot.status, slot.due_at, slot.is_finished = 0, 0.0, self.stopping.drain.is_set()
            message = (
                "A worker process reached its limit and exited." if slot.is_finished else "Replacing a worker process."
            )
            telemetry.info("supervisor.worker_recycled", message, process=slot.number)
        elif self.stopping.drain.is_set():
            # SIGTERM can arrive before the worker installs its handler, when it holds no jobs.
            slot.status, slot.is_finished = 0 if code == -signal.SIGTERM else _exit_status(code), True
        elif code == 0 and self._is_burst:
            # All start at the full minute. At different times, one of many might always be running.
            slot.status, slot.is_idle, slot.due_at = 0, True, _next_full_minute(slot.started_at)
        elif code == 0 and self._until_empty:
            slot.status, slot.is_finished = 0, True
        else:
            self._schedule_restart(slot, f"A worker process exited with status {code}", _exit_status(code))


def _next_full_minute(after: float) -> float:
    """Both times are on the monotonic clock."""
    return after + BURST_INTERVAL_SECONDS - (after + time.time() - time.monotonic()) % BURST_INTERVAL_SECONDS


def _exit_status(code: int) -> int:
    return code if code >= 0 else 128 - code


@contextmanager
def _woken_by_signals() -> Iterator[int]:
    """Yield a file descriptor that becomes readable on every signal, including one just before the wait."""
    reader, writer = os.pipe()
    os.set_blocking(reader, False)
    os.set_blocking(writer, False)
    previous_writer = signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
    # With the default handler, a worker's exit would not write to the pipe.
    previous_handler = signal.signal(signal.SIGCHLD, lambda _number, _frame: None)
    try:
        yield reader
    finally:
        signal.signal(signal.SIGCHLD, previous_handler)
        signal.set_wakeup_fd(previous_writer)
        os.close(reader)
        os.close(writer)


def _wait(woken: int, seconds: float | None) -> None:
    select.select([woken], [], [], seconds)
    with suppress(BlockingIOError):
        while os.read(woken, 4096):
            pass


def follow_control_pipe(reader: int, stopping: Stopping) -> None:
    """In a worker, read the supervisor's commands in a daemon thread. If it dies, finish the jobs and exit."""
    os.set_inheritable(reader, False)
    threading.Thread(
        target=_read_control_pipe, args=(reader, stopping), name="pgbroker-control-pipe", daemon=True
    ).start()


def _read_control_pipe(reader: int, stopping: Stopping) -> None:
    while command := os.read(reader, 1):
        if command == ABORT:
            stopping.request_abort()
        else:
            stopping.request_drain()
    stopping.request_finish()
