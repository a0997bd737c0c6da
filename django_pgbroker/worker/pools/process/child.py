"""The main program of a child process, which runs one job at a time.

Handlers run in the main thread so that a signal can interrupt them. A second thread reads from the worker, and ends the
process when the worker is gone.
"""

import faulthandler
import os
import signal
import socket
import sys
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable
from contextlib import ExitStack, suppress
from datetime import datetime
from importlib import import_module
from queue import SimpleQueue
from types import FrameType

import django
from django.conf import ENVIRONMENT_VARIABLE, settings
from django.core.checks import run_checks
from django.db import connections

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import release
from django_pgbroker.domain.batches import BATCH_BYTES
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.failures.tracebacks import walk_leaves
from django_pgbroker.domain.job_logs import LogLine
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import Outcome
from django_pgbroker.domain.stops import JobStopped, Stop
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.forks import protect_forks
from django_pgbroker.runtime.db.job_sessions import own_sessions
from django_pgbroker.runtime.db.network_timeouts import add_network_timeouts
from django_pgbroker.runtime.db.notifier import share_connections
from django_pgbroker.runtime.discovery import discover
from django_pgbroker.runtime.lifecycle import WorkerEvent, worker_event
from django_pgbroker.runtime.sent_messages import record_in_child
from django_pgbroker.runtime.stopping import exit_after
from django_pgbroker.runtime.tracing import flush_spans
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.worker.handlers.debugger import is_debugging_allowed, is_paused, keep_running
from django_pgbroker.worker.handlers.executor import Executor
from django_pgbroker.worker.handlers.hygiene import check_pooled_connections, clean_up_connections, wait_for_work
from django_pgbroker.worker.handlers.interruption import StatementCanceller, release_logging_locks
from django_pgbroker.worker.handlers.job_log import job_log
from django_pgbroker.worker.handlers.link import Directory, HandlerHeartbeats, find_deadline
from django_pgbroker.worker.handlers.logins import SlotLogins
from django_pgbroker.worker.pools.base import pop_all
from django_pgbroker.worker.pools.process.protocol import (
    TO_OTHERS,
    ChildConfig,
    Frame,
    FrameReader,
    SharedPage,
    pack,
    pack_object,
    pack_result,
    unpack_claims,
    unpack_object,
)
from django_pgbroker.worker.pools.process.stacks import StackWriter
from django_pgbroker.worker.pools.process.starts import ChildStarts

_PROGRESS_SECONDS = 0.2
_DEBUGGER_SECONDS = 0.1

try:
    import resource
except ImportError:  # Windows
    resource = None  # type: ignore[assignment]

_READ_BYTES = 262_144

#: The minimum amount of memory that the limit must leave for jobs.
_MIN_FREE_BYTES = 16 * 1_048_576

#: The time that a child has to exit if it could not start, or if its worker doesn't kill it after ``exit_seconds``.
_EXIT_SECONDS = 1.0


class ChildLink:
    """The ``JobLink`` in a child process. It reads the shared page, and ``send`` sends a frame to the worker."""

    def __init__(self, page: SharedPage, send: Callable[[bytes], None]) -> None:
        self._page = page
        self._send = send
        self._sending = threading.Lock()
        self._newest: bytes | None = None
        self._timer: threading.Timer | None = None

    def find_stop(self, lease_token: int) -> Stop | None:
        return self._page.find_stop(lease_token)

    def deadline_of(self, claim: ClaimedJob, elapsed_seconds: float) -> datetime | None:
        return find_deadline(claim, elapsed_seconds, self._page.now())

    def beat(self, lease_token: int) -> None:
        self._page.beat()

    def report_progress(self, job_id: int, lease_token: int, progress: Progress) -> None:
        """Keep the latest progress, and send it a few times a second."""
        with self._sending:
            self._newest = pack_object(Frame.PROGRESS, (job_id, lease_token, progress))
            if self._timer is None:
                self._timer = threading.Timer(_PROGRESS_SECONDS, self.flush)
                self._timer.daemon = True
                self._timer.start()

    def flush(self) -> None:
        """Send pending progress. Also called before the job's outcome is sent."""
        if self._newest is None:
            return
        with self._sending:
            frame, self._newest, self._timer = self._newest, None, None
        if frame is not None:
            self._send(frame)

    def mark_has_steps(self, job_id: int, lease_token: int) -> None:
        self._send(pack_object(Frame.HAS_STEPS, (job_id, lease_token)))


class MainRegion:
    """The ``Region`` of the child's main thread, which is interrupted by a signal."""

    def __init__(self, page: SharedPage, statements: StatementCanceller) -> None:
        self._page = page
        self._statements = statements
        self._token = 0
        self._is_inside = False
        self._handled_interrupts = 0
        self._was_interrupted = False

    def prepare(self, token: int) -> None:
        self._token = token

    def enter(self) -> None:
        self._is_inside = True

    def leave(self) -> None:
        while self._is_inside:
            try:
                self._is_inside = False
            except JobStopped:
                continue
        if self._was_interrupted:
            self._was_interrupted = False
            release_logging_locks()

    def on_signal(self, _number: int, _frame: FrameType | None) -> None:
        """Handle the signal: raise ``JobStopped`` in the intended handler, once per request."""
        interrupts = self._page.interrupts
        if not self._is_inside or interrupts == self._handled_interrupts:
            return
        if (stop := self._page.find_stop(self._token)) is None:
            return
        self._handled_interrupts = interrupts
        self._was_interrupted = True
        self._statements.cancel(threading.get_ident())
        if self._is_inside:
            raise JobStopped(stop)


class ChildExecutor(Executor):
    #: Whether a job has raised ``MemoryError``. The heap may then be too full for another job.
    is_out_of_memory = False

    def _log(self, claim: ClaimedJob, result: AttemptResult, error: BaseException | None = None) -> None:
        if error is not None and _is_out_of_memory(error):
            self.is_out_of_memory = True
        super()._log(claim, result, error)


class Child:
    def __init__(self, connection: socket.socket, page: SharedPage, stacks: StackWriter) -> None:
        self._connection = connection
        self._page = page
        self._stacks = stacks
        self._frames = FrameReader()
        self._waiting: deque[ClaimedJob] = deque()
        self._wakeups: SimpleQueue[bool] = SimpleQueue()
        self._configs: SimpleQueue[ChildConfig] = SimpleQueue()
        # Reentrant, because a finalizer or a signal handler can log during a send.
        self._sending = threading.RLock()
        self._process_id = os.getpid()
        self._statements = StatementCanceller()
        self._region = MainRegion(page, self._statements)
        self._directory = Directory({}, {})
        self._muted: frozenset[int] = frozenset()
        self._exit_seconds = 0.0
        self._is_in_job = False
        self._is_exiting = False
        self._result_bytes = 0
        self._job_logging = ExitStack()

    def run(self) -> None:
        """Run jobs until the worker is gone or this process reaches a limit."""
        signal.signal(signal.SIGUSR1, self._region.on_signal)
        os.register_at_fork(after_in_child=self._detach_fork)
        protect_forks()
        threading.Thread(target=self._read, name="pgbroker-child-reader", daemon=True).start()
        config = self._configs.get()
        try:
            missing = self._prepare(config)
        except BaseException as error:
            traceback.print_exc()
            self._send(pack(Frame.FAILED, _describe(error).encode(errors="replace")))
            exit_after(_EXIT_SECONDS, 1)
            raise SystemExit(1) from None
        if is_debugging_allowed():
            keep_running(threading.Thread(target=self._watch_debugger, name="pgbroker-debugger", daemon=True)).start()
        self._send(pack_object(Frame.READY, missing))
        self._work(config)
        connections.close_all()
        # The replacement can start now. The worker closes its end, and the reader then limits the rest of this process.
        with suppress(OSError):
            self._connection.shutdown(socket.SHUT_WR)
        worker_event.send_robust(None, event=WorkerEvent.CHILD_STOPPING)
        connections.close_all()
        flush_spans()

    def _prepare(self, config: ChildConfig) -> dict[int, str]:
        """Load the project. Return the IDs of the worker's job types that are missing here, each with the cause."""
        if not config.settings_module:
            raise ConfigurationError(f"{ENVIRONMENT_VARIABLE} is not set, so there are no settings to import.")
        sys.path[:] = config.sys_path
        os.environ.pop("PYTHONPATH", None)
        if config.python_path is not None:
            os.environ["PYTHONPATH"] = config.python_path
        os.environ[ENVIRONMENT_VARIABLE] = config.settings_module
        if config.records_messages:
            record_in_child()
        django.setup()
        for alias, overrides in config.databases.items():
            if alias in connections.settings:
                connections.settings[alias].update(overrides)
        add_network_timeouts()
        check_pooled_connections()
        if config.shares_connections:
            share_connections()
        discover()
        with all_tenants():
            errors = _import_like_worker(config)
        self._statements.start()
        self._directory.database = config.database
        self._starts = ChildStarts(config.lease_seconds)
        self._logins = SlotLogins(self._directory, self._return_claims)
        self._link = ChildLink(self._page, self._send)
        if config.logs_jobs:
            self._job_logging.enter_context(job_log.enabled())
        worker_event.send(None, event=WorkerEvent.CHILD_STARTED)  # A receiver can start Sentry.
        self._executor = ChildExecutor(
            self._directory, config.result_limit_bytes, self._link, HandlerHeartbeats(),
            is_muted=lambda fingerprint: fingerprint in self._muted, add_log_line=self._send_log_line,
        )  # fmt: skip
        found = {type_id: registry.find(name) for type_id, (name, _) in config.job_types.items()}
        self._directory.job_types = {type_id: job_type for type_id, job_type in found.items() if job_type}
        if config.memory_limit_mb:
            _limit_memory(config.memory_limit_mb)
        return {
            type_id: errors.get(module, f"Importing {module!r} in a new process doesn't register them.")
            for type_id, (_, module) in config.job_types.items()
            if not found[type_id]
        }

    # -------------------------------------------------------------------------------------------- the main thread

    def _work(self, config: ChildConfig) -> None:
        ran = 0
        own_sessions()
        while True:
            try:
                claim = self._waiting.popleft()
            except IndexError:
                if wait_for_work(self._wakeups, time.monotonic()):
                    continue
                return
            if self._logins.are_needed(claim) and not self._logins.are_working():
                self._waiting.appendleft(claim)
                self._logins.log_in_or_rest(claim)
                continue
            try:
                may_start = self._record_start(claim)
            except Exception as error:
                clean_up_connections(error)
                self._waiting.appendleft(claim)
                self._logins.note_failure(self._directory.identify(claim), config.database, error)
                self._logins.rest()
                continue
            self._is_in_job = True
            result = self._execute(claim) if may_start else release(claim)
            self._is_in_job = False  # Before the outcome is sent, because the worker may then disconnect at once.
            self._link.flush()
            self._send(pack_result(result))
            self._page.end()
            self._check_result_size(result)
            ran += may_start
            if result.outcome is Outcome.COMPLETED and self._directory.job_types[claim.job_type_id].at_most_once:
                self._starts.succeeded.append(claim)
            if ran == config.max_jobs or self._executor.is_out_of_memory:
                self._is_exiting = True
                self._send(pack(Frame.RETIRED))
                return

    def _record_start(self, claim: ClaimedJob) -> bool:
        """Return whether the job may start."""
        if (job_type := self._directory.job_types.get(claim.job_type_id)) is None:
            return False  # It was claimed before the worker knew that its type is missing here.
        return not job_type.at_most_once or self._starts.record(claim, connections[self._logins.database])

    def _check_result_size(self, result: AttemptResult) -> None:
        """After a batch of results, return the waiting claims. The worker only sends them again if it has room."""
        self._result_bytes = self._result_bytes + len(result.result or "") if self._waiting else 0
        if self._result_bytes >= BATCH_BYTES:
            self._result_bytes = 0
            self._send(pack_object(Frame.RECALL, (TO_OTHERS, [claim.lease_token for claim in pop_all(self._waiting)])))

    def _return_claims(self) -> None:
        self._send(pack_object(Frame.NO_CONNECTION, [claim.lease_token for claim in pop_all(self._waiting)]))

    def _execute(self, claim: ClaimedJob) -> AttemptResult:
        token = claim.lease_token
        self._region.prepare(token)
        self._page.begin(token)
        try:
            return self._executor.execute(claim, self._region)
        except JobStopped as stopped:  # The signal arrived just after the handler returned.
            return self._executor.result_of_abandoned(claim, stopped.stop, 0)
        finally:
            self._region.leave()

    def _send(self, data: bytes) -> None:
        try:
            with self._sending:
                self._connection.sendall(data)
        except OSError:
            if not self._is_exiting:
                os._exit(1)  # The worker is gone.

    def _send_log_line(self, claim: ClaimedJob, line: LogLine) -> None:
        """Send each line at once, so that the worker has it if this process crashes."""
        if os.getpid() != self._process_id:  # A handler's fork has no socket.
            return
        frame = pack_object(Frame.LOG, (claim.lease_token, *line))
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        try:
            # An interrupt must not leave half a frame in the socket.
            signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1, signal.SIGALRM})
            self._send(frame)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _watch_debugger(self) -> None:
        while True:
            self._page.set_paused(is_paused())
            time.sleep(_DEBUGGER_SECONDS)

    # -------------------------------------------------------------------------------------------- the reader

    def _read(self) -> None:
        self._stacks.accept_signal()
        with suppress(OSError):
            while data := self._connection.recv(_READ_BYTES):
                for frame, content in self._frames.feed(data):
                    self._handle_frame(frame, content)
        self._waiting.clear()
        if self._is_in_job:
            os.killpg(0, signal.SIGKILL)  # Also kill the processes that the handler started.
        self._is_exiting = True
        self._wakeups.put(False)
        seconds = self._exit_seconds + _EXIT_SECONDS
        with suppress(Exception):  # This timer needs no GIL, and prints where the process hangs.
            faulthandler.dump_traceback_later(seconds, exit=True)
        threading.Event().wait(seconds)
        os._exit(1)

    def _handle_frame(self, frame: Frame, content: bytes) -> None:
        match frame:
            case Frame.CONFIG:
                config = unpack_object(content)
                self._exit_seconds = config.exit_seconds
                self._configs.put(config)
            case Frame.QUEUES:
                self._directory.queues = unpack_object(content)
            case Frame.MUTED:
                self._muted = unpack_object(content)
            case Frame.CLAIMS:
                self._directory.worker_id = self._page.worker_id
                self._waiting.extend(unpack_claims(content))
                self._wakeups.put(True)
            case Frame.STACK:
                self._stacks.reply()
            case Frame.RECALL:
                tokens = [claim.lease_token for claim in pop_all(self._waiting)]
                self._send(pack_object(Frame.RECALL, (content, tokens)))

    # -------------------------------------------------------------------------------------------- forks

    def _detach_fork(self) -> None:
        """In a handler's fork, restore the default signal handlers and close the worker's socket."""
        with suppress(ValueError):
            for number in (signal.SIGTERM, signal.SIGUSR1):
                signal.signal(number, signal.SIG_DFL)
            signal.signal(signal.SIGINT, signal.default_int_handler)
        self._connection.close()


def _limit_memory(limit_mb: int) -> None:
    """Limit the heap of this process. A lower hard limit stays in force."""
    soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
    limit = limit_mb * 1_048_576
    try:
        resource.setrlimit(resource.RLIMIT_DATA, (limit if hard == resource.RLIM_INFINITY else min(limit, hard), hard))
    except (ValueError, OSError) as error:
        message = f"The system refused CHILD_MEMORY_LIMIT_MB, so this child process runs without it. Error: {error}"
        telemetry.warning("child.memory_not_limited", message, pid=os.getpid())
        return
    try:
        bytearray(_MIN_FREE_BYTES)  # The limit must leave room for a job.
    except MemoryError:
        resource.setrlimit(resource.RLIMIT_DATA, (soft, hard))  # Reporting the error needs memory too.
        raise ConfigurationError(
            f"PGBROKER['CHILD_MEMORY_LIMIT_MB'] is {limit_mb}, which is too low for a child process to start. "
            "Raise the limit."
        ) from None


def _import_like_worker(config: ChildConfig) -> dict[str, str]:
    """Import what the worker imported after Django had started, in the same order. Return the errors by module."""
    if config.runs_checks:
        run_checks(databases=())  # The worker has reported their messages.
    if config.imports_urlconf and isinstance(urlconf := getattr(settings, "ROOT_URLCONF", None), str):
        import_module(urlconf)
    errors: dict[str, str] = {}
    for name, module in config.job_types.values():
        if not registry.knows(name) and module not in errors:
            try:
                import_module(module)
            except Exception as error:
                errors[module] = f"Importing {module!r} raised {_describe(error)}"
    return errors


def _describe(error: BaseException) -> str:
    return "".join(traceback.format_exception_only(error)).strip()


def _is_out_of_memory(error: BaseException) -> bool:
    return isinstance(error, MemoryError) or any(
        isinstance(each, MemoryError) or isinstance(each.__cause__, MemoryError) for each in walk_leaves(error)
    )


def main(arguments: list[str]) -> None:
    """Run a child. The arguments are the file descriptors of the socket and the shared page."""
    for number in (signal.SIGINT, signal.SIGTERM):
        # The worker decides when to stop. Not SIG_IGN, which a handler's subprocesses would inherit.
        signal.signal(number, lambda _number, _frame: None)
    socket_descriptor, page_descriptor = map(int, arguments)
    os.set_inheritable(socket_descriptor, False)
    page = SharedPage(page_descriptor)
    os.set_inheritable(page_descriptor, False)
    Child(socket.socket(fileno=socket_descriptor), page, StackWriter(page, page_descriptor)).run()


if __name__ == "__main__":
    main(sys.argv[1:])
