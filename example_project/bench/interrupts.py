"""Handle SIGTERM like Ctrl-C during a benchmark, and keep both from interrupting its cleanup."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType

type _Handler = Callable[[int, FrameType | None], object] | int


@contextmanager
def sigterm_interrupts() -> Iterator[None]:
    """Make SIGTERM raise ``KeyboardInterrupt`` in the block, so that cleanup code runs."""
    with _handled_by(signal.default_int_handler, signal.SIGTERM):
        yield


@contextmanager
def no_interrupts() -> Iterator[None]:
    """Ignore Ctrl-C and SIGTERM in the block, so that cleanup can finish."""
    with _handled_by(signal.SIG_IGN, signal.SIGINT, signal.SIGTERM):
        yield


@contextmanager
def _handled_by(handler: _Handler, *numbers: signal.Signals) -> Iterator[None]:
    """Set signal handlers for the block. Only the main thread can, so this does nothing in other threads."""
    is_main = threading.current_thread() is threading.main_thread()
    previous = {number: signal.signal(number, handler) for number in numbers if is_main}
    try:
        yield
    finally:
        for number, former in previous.items():
            signal.signal(number, former)


@contextmanager
def deferring_interrupts() -> Iterator[None]:
    """Defer Ctrl-C in this thread until the block ends. Processes started in the block never receive it."""
    previous = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous)
