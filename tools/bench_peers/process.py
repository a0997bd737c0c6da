"""Run a child process and read the events that it prints."""

import json
import os
import signal
import subprocess
import threading
from collections import deque
from contextlib import suppress
from typing import Any, Self

from example_project.embedded.directory import CLONE

TIMEOUT_SECONDS = 180


class BenchmarkError(Exception):
    """A measurement failed."""


class Process:
    """A context manager that kills the process and its children on exit."""

    def __init__(self, *command: str, **environment: str) -> None:
        self.events: dict[str, Any] = {}
        self.log: deque[str] = deque(maxlen=25)
        self.changed = threading.Condition()
        self.child = subprocess.Popen(
            command,
            cwd=CLONE,
            env=os.environ | environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            process_group=0,
        )
        threading.Thread(target=self.read, daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        if "exited" not in self.events:
            with suppress(ProcessLookupError):
                os.killpg(self.child.pid, signal.SIGKILL)
        self.child.wait()

    def read(self) -> None:
        assert self.child.stdout
        with self.child.stdout as lines:
            for line in lines:
                if line.startswith('{"event":'):
                    self.publish(**json.loads(line))
                else:
                    self.log.append(line)
        self.publish("exited", self.child.wait())

    def publish(self, event: str, value: Any) -> None:
        with self.changed:
            self.events.setdefault(event, value)
            self.changed.notify_all()

    def expect(self, event: str) -> Any:
        """Wait for an event and return its value."""
        with self.changed:
            self.changed.wait_for(lambda: event in self.events or "exited" in self.events, TIMEOUT_SECONDS)
        if event not in self.events:
            self.check_running()
            raise BenchmarkError(f"{''.join(self.log)}No '{event}' event within {TIMEOUT_SECONDS} seconds.")
        return self.events[event]

    def check_running(self) -> None:
        if "exited" in self.events:
            raise self.exit_error()

    def exit_error(self) -> BenchmarkError:
        return BenchmarkError(f"The process exited with status {self.events['exited']}.\n{''.join(self.log)}")
