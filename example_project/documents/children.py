"""Run the demo's worker and web server as child processes that never outlive it."""

import os
import signal
import subprocess
import sys
import tempfile
import time
from typing import Self

from django.conf import settings

STOP_SECONDS = 15
HURRIED_SECONDS = 2
_TAIL_BYTES = 4000


class ChildEnded(Exception):
    """A child process exited unexpectedly. The message includes its last output."""


class Child:
    """A ``manage.py`` command that stops on request, or when this process dies for any reason."""

    def __init__(self, name: str, *arguments: str) -> None:
        self.name = name
        # An anonymous file leaves nothing to delete if this process is killed.
        self._output = tempfile.TemporaryFile()  # noqa: SIM115
        self._process = subprocess.Popen(
            [sys.executable, "-m", "example_project.documents.child_command", *arguments],
            cwd=settings.BASE_DIR,
            env={**os.environ, "PYTHONUNBUFFERED": "1"},
            stdin=subprocess.PIPE,
            stdout=self._output,
            stderr=subprocess.STDOUT,
            # Ctrl-C reaches the whole foreground process group. Together with the demo's own stop request, the worker
            # would receive two signals.
            start_new_session=True,
        )

    def has_ended(self) -> bool:
        """Return whether the process has exited."""
        return self._process.poll() is not None

    def check_alive(self) -> None:
        """Raise ChildEnded if the process has exited."""
        if self.has_ended():
            status = self._process.returncode
            raise ChildEnded(f"The {self.name} exited unexpectedly with status {status}. Last output:\n{self.tail()}")

    def tail(self) -> str:
        """Return the end of the process's output."""
        # Use pread(), because the child shares this file's position.
        size = os.fstat(self._output.fileno()).st_size
        written = os.pread(self._output.fileno(), _TAIL_BYTES, max(0, size - _TAIL_BYTES))
        return written.decode(errors="replace").strip() or "(no output)"

    def request_stop(self) -> None:
        """Ask the process to stop."""
        if self._process.stdin:
            self._process.stdin.close()

    def wait(self, seconds: float) -> None:
        """Wait up to ``seconds`` for the process to exit, then kill its process group."""
        try:
            self._process.wait(max(0, seconds))
        except subprocess.TimeoutExpired:
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()


class Children:
    """A context manager that stops all child processes together on exit."""

    def __init__(self) -> None:
        self._started: list[Child] = []
        self._stop_seconds = STOP_SECONDS

    def start(self, name: str, *arguments: str) -> Child:
        """Start a ``manage.py`` command as a child process. ``name`` is used in error messages."""
        child = Child(name, *arguments)
        self._started.append(child)
        return child

    def remove(self, child: Child) -> None:
        """Stop tracking a child that has exited."""
        self._started.remove(child)

    def shorten_shutdown(self) -> None:
        """Shorten the shutdown timeout, because the children can't finish their work without a database."""
        self._stop_seconds = HURRIED_SECONDS

    def check_alive(self) -> None:
        """Raise ChildEnded if any of the processes has exited."""
        for child in self._started:
            child.check_alive()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        # Defer signals until all children have stopped, or a Ctrl-C would leave some of them running.
        before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT, signal.SIGTERM, signal.SIGHUP})
        try:
            self._stop()
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, before)

    def _stop(self) -> None:
        for child in self._started:
            child.request_stop()
        deadline = time.monotonic() + self._stop_seconds
        for child in self._started:
            child.wait(deadline - time.monotonic())
        self._started.clear()
