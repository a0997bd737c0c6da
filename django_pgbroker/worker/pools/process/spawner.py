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
from django.db import connections

from django_pgbroker import telemetry
from django_pgbroker.conf import Settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.stops import Stop
from django_pgbroker.runtime.clocks import BackoffTimer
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

#: A killed child exits within this time, unless it is waiting for a disk.
_DEATH_SECONDS = 1.0

#: Connection settings that can differ from the settings module, for example in tests.
_CONNECTION_SETTINGS = ("NAME", "USER", "PASSWORD", "HOST", "PORT")


def _find_python() -> str:
    """uWSGI sets ``sys.executable`` to its own program."""
    is_uwsgi = "uwsgi" in Path(sys.executable).name
    return f"{sys.prefix}/bin/python{sys.version_info.major}.{sys.version_info.minor}" if is_uwsgi else sys.executable


class ChildProcess:
    """The worker's handle on one child. ``config`` is its first frame. Raises ``OSError`` if it cannot start.

    Only the pool's thread uses the socket. Any thread can read the page, interrupt the child or kill it.
    """

    def __init__(self, config: bytes) -> None:
        #: Unfinished claims in start order. The code that removes one is responsible for its outcome.
        self.held: dict[int, ClaimedJob] = {}
        self.is_ready = False
        self.is_retired = False
        self.has_run = False
        self.is_recalled = False
        #: The token of the abandoned claim that the process was killed for.
        self.killed_for: int | None = None
        #: The error that it reported at startup.
        self.failure: str | None = None
        self._queue_count = 0
        self._muted: frozenset[int] = frozenset()
        self._frames = FrameReader()
        self._outgoing = bytearray(config)
        self._stop_lock = threading.Lock()
        self.connection, child_end = socket.socketpair()
        page_file = make_page_file()
        try:
            self.page = SharedPage(page_file)
            self.process = subprocess.Popen(  # noqa: S603 - our own program
                [_find_python(), "-m", _PROGRAM, str(child_end.fileno()), str(page_file)],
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
        self.stack_reader = StackReader(page_file, self.process.send_signal)
        self.connection.setblocking(False)

    @property
    def running(self) -> tuple[ClaimedJob, CurrentJob] | None:
        current_job = self.page.current_job
        if current_job is None or (claim := self.held.get(current_job.token)) is None:
            return None
        return claim, current_job

    # ------------------------------------------------------------------------------------------- frames

    def give(self, claims: Sequence[ClaimedJob], queues: Mapping[int, str]) -> None:
        """Send claims, and before them the names of the queues if the child doesn't know them all."""
        if len(queues) != self._queue_count:
            self._queue_count = len(queues)
            self._outgoing += pack_object(Frame.QUEUES, dict(queues))
        self.held.update((claim.lease_token, claim) for claim in claims)
        self._outgoing += pack_claims(claims)
        self.flush()

    def set_muted(self, fingerprints: frozenset[int]) -> None:
        """Send the muted errors with the next claims, if they have changed."""
        if fingerprints != self._muted:
            self._muted = fingerprints
            self._outgoing += pack_object(Frame.MUTED, fingerprints)

    def recall(self, purpose: bytes) -> None:
        """Ask for the claims that have not started. The reply echoes ``purpose``."""
        self.is_recalled = True
        self._outgoing += pack(Frame.RECALL, purpose)
        self.flush()

    def flush(self) -> None:
        """Send as much as the socket accepts without blocking."""
        with suppress(OSError):  # The socket is full, or closed, which read() will report.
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
    """Keep ``capacity`` children running, with a backoff when they fail to start. Used by the pool's thread only."""

    def __init__(self, capacity: int, config: bytes, on_start: Callable[[ChildProcess], None]) -> None:
        self.capacity = capacity
        self._config = config
        self._on_start = on_start
        self._pause = BackoffTimer(_FIRST_PAUSE_SECONDS, _MAX_PAUSE_SECONDS)
        self._start_at = 0.0
        self.children: list[ChildProcess] = []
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

    def mark_ready(self, child: ChildProcess) -> None:
        child.is_ready = True
        self.first_start_finished.set()

    def record_result(self, child: ChildProcess) -> None:
        if not child.has_run:
            child.has_run = True
            self._pause.reset()

    def remove(self, child: ChildProcess) -> None:
        """Clean up after a child that has died or closed its socket."""
        self.children.remove(child)
        child.close()
        if child.is_retired:
            child.process.poll()
            return
        child.kill()
        with suppress(subprocess.TimeoutExpired):
            child.process.wait(_DEATH_SECONDS)

    def log_exit(self, child: ChildProcess, job: JobIdentity | None) -> None:
        """Log why a child died while running ``job``, and delay the next start if no job caused it."""
        if not child.is_ready:
            self._record_failure(child.failure or f"It exited {child.describe_exit()} during startup.")
        elif not child.is_retired and child.killed_for is None:
            if job is None and not child.has_run:
                self._start_at = time.monotonic() + self._pause.next_seconds()
            message = f"A child process exited {child.describe_exit()}. Starting a replacement."
            telemetry.warning("child.died", message, about=job, pid=child.process.pid)

    def _record_failure(self, reason: str) -> None:
        seconds = self._pause.next_seconds()
        self._start_at = time.monotonic() + seconds
        message = (
            f"Could not start a child process. Returning its jobs to the queue and retrying in {seconds:.1f}s. "
            f"Error: {reason}"
        )
        telemetry.error("child.failed_to_start", message)
        self.first_start_finished.set()

    def stop_all(self, until: float) -> None:
        """Disconnect all children, and kill those that are still alive at the monotonic time ``until``."""
        for child in self.children:
            child.disconnect()
        for child in self.children:
            try:
                child.process.wait(max(until - time.monotonic(), 0.0))
            except subprocess.TimeoutExpired:
                child.kill()
                with suppress(subprocess.TimeoutExpired):
                    child.process.wait(_DEATH_SECONDS)
            child.close()
        self.children.clear()


def make_child_config(directory: Directory, settings: Settings, *, shares_connections: bool = False) -> ChildConfig:
    """Return the configuration for this process's children. They need a settings module to set up Django."""
    settings_module = os.environ.get(ENVIRONMENT_VARIABLE)
    if not settings_module:
        raise ConfigurationError(
            f"executor='process' requires the {ENVIRONMENT_VARIABLE} environment variable. Set it, or use "
            "executor='thread'."
        )
    return ChildConfig(
        settings_module=settings_module,
        sys_path=sys.path.copy(),
        python_path=os.environ.get("PYTHONPATH"),
        databases={
            alias: {key: options[key] for key in _CONNECTION_SETTINGS if key in options}
            for alias, options in ((alias, connections.settings[alias]) for alias in connections.settings)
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
    )
