"""A child process that can be killed and restarted, and that never outlives its parent."""

import os
import threading
from collections.abc import Callable
from multiprocessing import get_context, parent_process
from pathlib import Path
from typing import Any

import django
from django.conf import settings


class Child:
    """Runs ``target`` in a new interpreter with the given Django settings, and appends its output to ``log``."""

    def __init__(self, target: Callable[[], None], config: dict[str, Any], log: Path) -> None:
        self._arguments = (target, config, log)
        self._start()

    def restart(self) -> None:
        self.kill()
        self._start()

    def kill(self, after_seconds: float = 0) -> None:
        """Send SIGKILL, unless the process exits in time."""
        self.process.join(after_seconds)
        self.process.kill()
        self.process.join()

    def _start(self) -> None:
        self.process = get_context("spawn").Process(target=_run, args=self._arguments, daemon=True)
        self.process.start()


def _run(target: Callable[[], None], config: dict[str, Any], log: Path) -> None:
    os.setpgrp()  # Only the parent receives Ctrl-C.
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    with log.open("a") as output:
        os.dup2(output.fileno(), 1)
        os.dup2(output.fileno(), 2)
    settings.configure(**config)
    django.setup()
    target()


def _exit_with_parent() -> None:
    if parent := parent_process():
        parent.join()
        os._exit(1)
