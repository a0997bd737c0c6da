"""Two-stage shutdown for long-running commands: the first SIGTERM or SIGINT drains, and the second aborts."""

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

_SIGNALS = (signal.SIGTERM, signal.SIGINT)

#: A wrapper such as ``timeout`` or ``npm run`` delivers one signal twice: directly, and through the process group.
_DUPLICATE_SECONDS = 0.1


def ignore_signals() -> None:
    """Ignore SIGTERM and SIGINT while the process exits. Call this in the main thread."""
    for number in _SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def exit_on_early_sigterm() -> None:
    """Let SIGTERM end a container's first process while it starts. Linux drops the signal if that has no handler."""
    is_main_thread = threading.current_thread() is threading.main_thread()
    if os.getpid() == 1 and is_main_thread and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, lambda number, _frame: os._exit(128 + number))


def exit_after(seconds: float, status: int) -> None:
    """End the process if it still runs after ``seconds``. A handler's threads and locks could keep it alive forever."""
    timer = threading.Timer(seconds, os._exit, [status])
    timer.daemon = True
    timer.start()


class Stopping:
    """Records whether the process should drain or abort. Signal handlers only set these flags.

    Args:
        on_change: Called after each change, also from a signal handler, so it must be fast and reentrant.
    """

    def __init__(self, on_change: Callable[[], None] = lambda: None) -> None:
        #: No more work may start.
        self.drain = threading.Event()
        #: The process may be killed soon, so its grace period has begun. Implies ``drain``.
        self.terminate = threading.Event()
        self.abort = threading.Event()
        self.on_change = on_change
        self._received = 0
        self._handled = 0
        self._is_handling = False
        self._escalates = True
        self._first: tuple[int, float] | None = None

    def request_finish(self) -> None:
        """Claim no more, and exit when the running jobs have finished, however long they take."""
        self.drain.set()
        self.on_change()

    def request_drain(self) -> None:
        """Claim no more, and give the running jobs a grace period, as the first signal does."""
        self.terminate.set()
        self.request_finish()

    def request_abort(self) -> None:
        """Release all jobs and exit immediately."""
        self.abort.set()
        self.request_drain()

    @contextmanager
    def on_signals(self, *, escalates: bool = True) -> Iterator[None]:
        """Handle SIGTERM and SIGINT inside the block. Call this in the main thread.

        SIGHUP from a closed terminal drains too, unless ``nohup`` or the project has set its handler.

        Pass ``escalates=False`` to ignore a second signal, when a supervisor decides whether to abort.
        """
        self._escalates = escalates
        previous = {number: signal.signal(number, self._receive) for number in _SIGNALS}
        if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:
            previous[signal.SIGHUP] = signal.signal(signal.SIGHUP, self._receive)
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler)

    def _receive(self, number: int, _frame: FrameType | None) -> None:
        """Handle a signal. A nested signal is only counted, because handling it could deadlock on a lock held here."""
        now = time.monotonic()
        if self._first is None:
            self._first = (number, now)
        elif number not in _SIGNALS or (number == self._first[0] and now - self._first[1] < _DUPLICATE_SECONDS):
            return
        self._received += 1
        while self._handled < self._received and not self._is_handling:
            self._is_handling = True
            if self._handled < self._received:
                self._handled += 1
                self._take_step()
            self._is_handling = False

    def _take_step(self) -> None:
        if not self.terminate.is_set():
            self.request_drain()
        elif self._escalates:
            self.request_abort()
