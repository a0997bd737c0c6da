"""Turn Ctrl-C, SIGTERM and the exit of the parent ``make`` into one exception."""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any


class StopAsked(KeyboardInterrupt):
    """The demo was asked to stop. This is not an ``Exception``, so that no handler mistakes it for a failure."""


@contextmanager
def stop_on_signals() -> Iterator[None]:
    """Raise StopAsked in the main thread on the first signal, and ignore later signals during the shutdown.

    Both SIGINT and SIGTERM need a handler. A script's ``&`` starts the process with SIGINT ignored, and the default
    action for SIGTERM would skip ``finally`` blocks.
    """
    asked = threading.Event()

    def ask(number: int, frame: FrameType | None) -> None:
        if not asked.is_set():
            asked.set()
            raise StopAsked

    numbers = [signal.SIGINT, signal.SIGTERM]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # Under nohup, SIGHUP stays ignored.
        numbers.append(signal.SIGHUP)
    before: dict[signal.Signals, Any] = {number: signal.signal(number, ask) for number in numbers}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


class ParentWatcher:
    """Watches the parent process if it is ``make``, which can't pass on a signal when it is killed with SIGKILL."""

    def __init__(self) -> None:
        self._process_id = os.getppid() if "MAKELEVEL" in os.environ else None

    def check_alive(self) -> None:
        """Raise StopAsked if the parent ``make`` has exited."""
        if self._process_id is not None and os.getppid() != self._process_id:
            raise StopAsked
