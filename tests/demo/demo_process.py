"""Run the demo in a subprocess and wait for its output."""

import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import psutil
from django.conf import settings

from tests.fixtures.worker_logs import watch

MANAGE = settings.BASE_DIR / "manage.py"

#: What the demo's worker logs about broken source files and the busy catalogue.
SOURCE_ERRORS = (
    "job.dead",
    "LookupError",
    "TokenError",
    "SyntaxError",
    "IndentationError",
    "UnicodeDecodeError",
    "CatalogueBusy",
)


def eventually(condition: Callable[[], bool], what: str, seconds: float = 60) -> None:
    """Wait until ``condition()`` is true, or fail after ``seconds``."""
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"in {seconds} s it never happened: {what}"
        time.sleep(0.02)


class Demo:
    """``manage.py demo`` in a subprocess, run directly or through a ``command`` such as make."""

    def __init__(
        self, output: Path, environment: dict[str, str], *arguments: str, command: tuple[str, ...] | None = None
    ) -> None:
        self.output = output
        self.seen: list[psutil.Process] = []
        with output.open("w") as file:
            self.process = subprocess.Popen(
                [*(command or (sys.executable, str(MANAGE), "demo")), *arguments],
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        watch(output.read_text)

    def lines(self) -> list[str]:
        return self.output.read_text().splitlines()

    def wait_for(self, expected: str) -> None:
        """Wait until the demo has printed the text."""

        def is_there() -> bool:
            text = self.output.read_text()
            assert self.process.poll() is None or expected in text, text
            return expected in text

        eventually(is_there, f"the demo prints {expected!r}")

    def process_tree(self) -> list[psutil.Process]:
        """Return the demo's process and all of its descendants."""
        own = psutil.Process(self.process.pid)
        self.seen = [own, *own.children(recursive=True)]
        return self.seen

    def kill(self) -> None:
        """Kill any remaining processes, without relying on the demo's own cleanup."""
        if self.process.poll() is None:
            self.process_tree()
            self.process.kill()
            self.process.wait()
        for process in self.seen:
            if is_alive(process):
                process.kill()
        all_gone(self.seen)

    def address(self) -> str:
        found = re.search(r"http://127\.0\.0\.1:\d+/admin/", self.output.read_text())
        assert found
        return found.group()

    def end(self, number: signal.Signals) -> int:
        self.process.send_signal(number)
        return self.process.wait(30)


def all_gone(process_tree: list[psutil.Process]) -> None:
    """Fail unless all the processes exit soon. A zombie counts as exited."""
    eventually(lambda: not any(is_alive(process) for process in process_tree), "the last process ends", seconds=20)


def is_alive(process: psutil.Process) -> bool:
    """Return whether the process is running and is not a zombie."""
    try:
        return bool(process.is_running() and process.status() != psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return False
