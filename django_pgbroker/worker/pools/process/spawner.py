"""Start, replace and stop the child processes of a pool."""

import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from django.conf import ENVIRONMENT_VARIABLE
from django.conf import settings as django_settings
from django.db import connections

from django_pgbroker import telemetry
from django_pgbroker.conf import Settings
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.stops import Stop
from django_pgbroker.runtime.clocks import BackoffTimer
from django_pgbroker.runtime.sent_messages import is_recording
from django_pgbroker.worker.handlers.debugger import subprocess_stdin
from django_pgbroker.worker.handlers.job_log import job_log
from django_pgbroker.worker.handlers.link import Directory
from django_pgbroker.worker.pools.process.protocol import (
    ChildConfig,
    CurrentJob,
    Frame,
    FrameReader,
    SharedPage,
    make_page_file,
    pack,
    pack_claims,
    pack_object,
)
from django_pgbroker.worker.pools.process.stacks import StackReader

_READ_BYTES = 262_144
_PROGRAM = "django_pgbroker.worker.pools.process.child"

_FIRST_PAUSE_SECONDS = 0.5
_MAX_PAUSE_SECONDS = 30.0

#: A child that died at startup without an error may have been killed. This many in a row are no accident.
_MAX_SILENT_FAILURES = 3

#: How long a child that has not started yet may take to exit, and any child if the worker is aborted.
_HASTY_EXIT_SECONDS = 1.0
_POLL_SECONDS = 0.01

#: A killed child exits within this time, unless it is waiting for a disk.
_DEATH_SECONDS = 1.0

#: Connection settings that can differ from the settings module, for example in tests.
_CONNECTION_SETTINGS = ("NAME", "USER", "PASSWORD", "HOST", "PORT")


def _find_python() -> str:
    """A web server that embeds Python can set ``sys.executable`` to its own program."""
    python = Path(sys.prefix, "bin", f"python{sys.version_info.major}.{sys.version_info.minor}")
    return str(python) if not Path(sys.executable).name.startswith("python") and python.exists() else sys.executable


class ChildProcess:
    """The worker's handle on one child. ``config`` is its first frame. Raises ``OSError`` if it cannot start.

    Only the pool's thread reads the socket. Any thread can read the page or a stack, interrupt the child or kill it.
    """

    def __init__(self, config: ChildConfig) -> None:
        #: Unfinished claims in start order. The code that removes one is responsible for its outcome.
        self.held: dict[int, ClaimedJob] = {}
        self.is_ready = False
        self.is_retired = False
        self.has_run = False
        self.is_recalled = False
        #: When its login last failed, on the monotonic clock.
        self.refused_at = float("-inf")
        #: The token of the abandoned claim that the process was killed for.
        self.killed_for: int | None = None
        #: The error that it reported at startup.
        self.failure: str | None = None
        #: The IDs of the job types that it could not load, each with the cause.
        self.missing: Mapping[int, str] = {}
        self._queue_count = 0
        self._muted: frozenset[int] = frozenset()
        self._frames = FrameReader()
        self._outgoing = bytearray(pack_object(Frame.CONFIG, config))
        self._send_lock = threading.Lock()
        self._stop_lock = threading.Lock()
        self.connection, child_end = socket.socketpair()
        page_file = make_page_file()
        try:
            self.page = SharedPage(page_file)
            self.process = subprocess.Popen(  # noqa: S603 - our own program
                [_find_python(), "-u", "-m", _PROGRAM, str(child_end.fileno()), str(page_file)],
                stdin=subprocess_stdin(),
                pass_fds=(child_end.fileno(), page_file),
                start_new_session=True,
                env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
            )
        except BaseException:
            self.connection.close()
            os.close(page_file)
            raise
        finally:
            child_end.close()
        self.stack_reader = StackReader(page_file, lambda: self.flush(pack(Frame.STACK)), self.process.send_signal)
        self.connection.setblocking(False)

    @property
    def running(self) -> tuple[ClaimedJob, CurrentJob] | None:
        current_job = self.page.current_job
        if current_job is None or (claim := self.held.get(current_job.token)) is None:
            return None
        return claim, current_job

    @property
    def has_waiting(self) -> bool:
        return len(self.held) > (self.running is not None)

    # ------------------------------------------------------------------------------------------- frames

    def give(self, claims: Sequence[ClaimedJob], queues: Mapping[int, str]) -> None:
        """Send claims, and before them the names of the queues if the child doesn't know them all."""
        if len(queues) != self._queue_count:
            self._queue_count = len(queues)
            self.flush(pack_object(Frame.QUEUES, dict(queues)))
        self.held.update((claim.lease_token, claim) for claim in claims)
        self.flush(pack_claims(claims))

    def set_muted(self, fingerprints: frozenset[int]) -> None:
        """Send the muted errors if they have changed."""
        if fingerprints != self._muted:
            self._muted = fingerprints
            self.flush(pack_object(Frame.MUTED, fingerprints))

    def recall(self, purpose: bytes) -> None:
        """Ask for the claims that have not started. The reply echoes ``purpose``."""
        self.is_recalled = True
        self.flush(pack(Frame.RECALL, purpose))

    def flush(self, frame: bytes = b"") -> None:
        """Add a frame, and send as much as the socket accepts without blocking."""
        with self._send_lock, suppress(OSError):  # The socket is full, or closed, which read() will report.
            self._outgoing += frame
            while self._outgoing:
                del self._outgoing[: self.connection.send(self._outgoing)]

    @property
    def has_unsent(self) -> bool:
        return bool(self._outgoing)

    def read(self) -> Iterator[tuple[Frame, bytes]]:
        """Yield the frames that have arrived. Raises ``EOFError`` when the child has closed the socket.

        A live child gets one read per call, because one that keeps logging would hold up the others.
        """
        while True:
            try:
                data = self.connection.recv(_READ_BYTES)
            except BlockingIOError:
                return
            except OSError:
                raise EOFError from None
            if not data:
                raise EOFError
            yield from self._frames.feed(data)
            if self.process.returncode is None:
                return

    # -------------------------------------------------------------------------------------------- stops

    def request_stop(self, token: int, stop: Stop) -> None:
        """Ask a handler to stop without interrupting it."""
        with self._stop_lock:
            self.page.request_stop(token, stop)

    def interrupt(self, token: int, stop: Stop) -> None:
        """Interrupt a handler with a signal. If another handler is running by then, it is not affected."""
        with self._stop_lock:
            self.page.request_stop(token, stop)
            self.page.count_interrupt()
        with suppress(OSError):
            self.process.send_signal(signal.SIGUSR1)

    def disconnect(self) -> None:
        """Close the socket, which makes the child exit even during a handler."""
        with suppress(OSError):
            self.connection.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.connection.close()
        self.stack_reader.close()

    def kill(self) -> None:
        """Kill the child and the processes that its handlers started."""
        if self.process.poll() is None:
            with suppress(OSError):
                os.killpg(self.process.pid, signal.SIGKILL)

    def describe_exit(self) -> str:
        """Return text such as ``on signal 9 (SIGKILL)`` or ``with status 1``."""
        status = self.process.returncode
        if status is None:
            return "for an unknown reason"
        if status >= 0:
            return f"with status {status}"
        try:
            name = f" ({signal.Signals(-status).name})"
        except ValueError:
            name = ""
        return f"on signal {-status}{name}"


class ProcessSpawner:
    """Keep ``capacity`` children running, with a backoff when they fail to start. Used by one thread at a time.

    ``on_missing`` receives the IDs of the job types that children can't run, each with the cause.
    """

    def __init__(
        self,
        capacity: int,
        config: ChildConfig,
        on_start: Callable[[ChildProcess], None],
        on_missing: Callable[[Mapping[int, str]], None],
    ) -> None:
        self.capacity = capacity
        self._config = config
        self._on_missing = on_missing
        self._on_start = on_start
        self._pause = BackoffTimer(_FIRST_PAUSE_SECONDS, _MAX_PAUSE_SECONDS)
        self._start_at = 0.0
        self.children: list[ChildProcess] = []
        #: The children that are running their exit hooks, each with the monotonic time at which it is killed.
        self._exiting: dict[ChildProcess, float] = {}
        #: The number of failed starts in a row, and their cause if the next start will probably fail too.
        self._failures = 0
        self._lasting_failure: str | None = None
        #: Set when the first child is ready or has failed.
        self.first_start_finished = threading.Event()

    def replenish(self) -> None:
        while len(self.children) < self.capacity and time.monotonic() >= self._start_at:
            try:
                child = ChildProcess(self._config)
            except OSError as error:
                self._record_failure(str(error))
                return
            self.children.append(child)
            telemetry.debug("child.started", "Starting a child process.", pid=child.process.pid)
            self._on_start(child)

    def mark_ready(self, child: ChildProcess, missing: Mapping[int, str]) -> None:
        child.is_ready, child.missing = True, missing
        self._failures, self._lasting_failure = 0, None
        self._report_missing()
        self.first_start_finished.set()

    def _report_missing(self) -> None:
        """Any child can get any job, so a job type is missing if one child lacks it."""
        if ready := [child for child in self.children if child.is_ready]:
            self._on_missing({type_id: cause for child in ready for type_id, cause in child.missing.items()})
        elif self._lasting_failure:
            self._on_missing(dict.fromkeys(self._config.job_types, self._lasting_failure))

    def record_result(self, child: ChildProcess) -> None:
        if not child.has_run:
            child.has_run = True
            self._pause.reset()

    def remove(self, child: ChildProcess) -> None:
        """Clean up after a child that has died or closed its socket."""
        self.children.remove(child)
        child.close()
        self._report_missing()
        if child.is_retired:
            self._exiting[child] = time.monotonic() + self._config.exit_seconds
            return
        child.kill()
        with suppress(subprocess.TimeoutExpired):
            child.process.wait(_DEATH_SECONDS)

    def log_exit(self, child: ChildProcess, job: JobIdentity | None) -> None:
        """Log why a child died while running ``job``, and delay the next start if no job caused it."""
        if not child.is_ready:
            reason = child.failure or f"It exited {child.describe_exit()} during startup."
            self._record_failure(reason, is_lasting=child.failure is not None)
        elif not child.is_retired and child.killed_for is None:
            if job is None and not child.has_run:
                self._start_at = time.monotonic() + self._pause.next_seconds()
            message = f"A child process exited {child.describe_exit()}. Starting a replacement."
            telemetry.warning("child.died", message, about=job, pid=child.process.pid)

    def _record_failure(self, reason: str, *, is_lasting: bool = False) -> None:
        seconds = self._pause.next_seconds()
        self._start_at = time.monotonic() + seconds
        message = (
            f"Could not start a child process. Returning its jobs to the queue and retrying in {seconds:.1f}s. "
            f"Error: {reason}"
        )
        telemetry.error("child.failed_to_start", message)
        self._failures += 1
        if is_lasting or self._failures >= _MAX_SILENT_FAILURES:
            self._lasting_failure = f"A new process can't load the project: {reason}"
            self._report_missing()
        self.first_start_finished.set()

    def stop_all(self) -> None:
        """Disconnect all children. The idle ones run their exit hooks, and the others are killed."""
        for child in self.children:
            child.disconnect()
            if child.running:
                child.kill()
            seconds = self._config.exit_seconds if child.is_ready else _HASTY_EXIT_SECONDS
            self._exiting[child] = time.monotonic() + seconds
            child.close()
        self.children.clear()

    def check_exits(self, *, kills_all: bool = False) -> None:
        """Forget the children that have exited, and kill those whose time is up."""
        for child, until in list(self._exiting.items()):
            if child.process.poll() is None:
                if not kills_all and time.monotonic() < until:
                    continue
                child.kill()
                with suppress(subprocess.TimeoutExpired):
                    child.process.wait(_DEATH_SECONDS)
                if child.is_ready and not kills_all:
                    message = (
                        f"Killed a child process that had not exited after {self._config.exit_seconds:g}s. Look for an "
                        "exit hook that hangs, or a thread that isn't a daemon."
                    )
                    telemetry.warning("child.exit_timed_out", message, pid=child.process.pid)
            del self._exiting[child]

    def wait_for_exits(self, is_aborted: Callable[[], bool]) -> None:
        """Return when no child is left. Call ``stop_all()`` first."""
        hasty_until = time.monotonic() + _HASTY_EXIT_SECONDS
        while self._exiting:
            time.sleep(_POLL_SECONDS)
            self.check_exits(kills_all=is_aborted() and time.monotonic() >= hasty_until)


def make_child_config(
    directory: Directory,
    settings: Settings,
    *,
    shares_connections: bool = False,
    runs_checks: bool = False,
) -> ChildConfig:
    """Return the configuration for this process's children. They need a settings module to set up Django."""
    return ChildConfig(
        settings_module=_find_settings_module(),
        sys_path=sys.path.copy(),
        python_path=os.environ.get("PYTHONPATH"),
        databases={
            alias: {key: options[key] for key in _CONNECTION_SETTINGS if key in options}
            for alias, options in connections.settings.items()
        },
        job_types={
            type_id: (job_type.name, job_type.handler.__module__) for type_id, job_type in directory.job_types.items()
        },
        database=directory.database,
        result_limit_bytes=settings.result_limit_bytes,
        memory_limit_mb=settings.child_memory_limit_mb,
        max_jobs=settings.child_max_jobs,
        logs_jobs=job_log.is_enabled,
        shares_connections=shares_connections,
        runs_checks=runs_checks,
        lease_seconds=settings.lease_seconds,
        records_messages=is_recording(),
        imports_urlconf=str(getattr(django_settings, "ROOT_URLCONF", "")) in sys.modules,
    )


def _find_settings_module() -> str | None:
    """Warn if children will import a module although this process got its settings from ``settings.configure()``."""
    name = os.environ.get(ENVIRONMENT_VARIABLE)
    loaded: object = django_settings
    while loaded is not None and not getattr(loaded, "SETTINGS_MODULE", None):
        loaded = getattr(loaded, "default_settings", None)  # Look behind override_settings().
    if name and loaded is None:
        message = (
            f"This worker got its settings from settings.configure(), but its child processes import {name!r}. Move "
            "the settings that jobs need to that module."
        )
        telemetry.warning("child.settings_differ", message)
    return name
