"""Read the stack of a child process's handler through signals.

The child appends its reply to the file behind the shared page. If its main thread is inside a C function, no Python
code can reply, so a second signal makes ``faulthandler`` write the stack. Both signals are ignored by default, so they
are harmless if a handler resets them.
"""

import faulthandler
import os
import signal
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from types import FrameType

from django_pgbroker.worker.handlers.stacks import format_dump, format_stacks
from django_pgbroker.worker.pools.process.protocol import PAGE_SIZE, SharedPage

_REPLY_SECONDS = 0.25
_POLL_SECONDS = 0.01
_MAX_REPLY_BYTES = 1_000_000

#: Surrounds a reply from Python code.
_MARK = b"\0"


def reply_to_stack_requests(page: SharedPage, descriptor: int) -> None:
    """Install the signal handlers in a child."""

    def reply(_number: int, frame: FrameType | None) -> None:
        with suppress(Exception):
            if job := page.current_job:
                stack = format_stacks({job.token: [threading.get_ident()]}, own_frame=frame)[job.token]
                os.write(descriptor, _MARK + stack.encode(errors="backslashreplace") + _MARK)

    signal.signal(signal.SIGURG, reply)
    faulthandler.register(signal.SIGWINCH, descriptor, all_threads=False)


class StackReader:
    """The worker's end. It owns the descriptor, whose file position it shares with the child."""

    def __init__(self, descriptor: int, send_signal: Callable[[int], None]) -> None:
        self._file = open(descriptor, "r+b", buffering=0)  # noqa: SIM115
        self._send_signal = send_signal
        self._seen = b""

    def close(self) -> None:
        self._file.close()

    def request(self, number: int) -> None:
        with suppress(OSError, ValueError):  # The child has exited.
            self._file.truncate(self._file.seek(PAGE_SIZE))
            self._seen = b""
            self._send_signal(number)

    def read(self) -> str:
        """Return the reply once it is complete. ``faulthandler`` marks no end, so its output must have stopped."""
        previous = self._seen
        with suppress(OSError, ValueError):
            self._seen = os.pread(self._file.fileno(), _MAX_REPLY_BYTES, PAGE_SIZE)
        match self._seen.split(_MARK):
            case [_, reply, _, *_]:
                return reply.decode(errors="replace")
        return format_dump(self._seen.decode(errors="replace")) if self._seen == previous else ""


def read_stacks(readers: Mapping[int, StackReader]) -> dict[int, str]:
    """Ask all children at once. Return the stacks of those that reply in time, under the keys of ``readers``."""
    stacks: dict[int, str] = {}
    for number in (signal.SIGURG, signal.SIGWINCH):
        for key in readers.keys() - stacks:
            readers[key].request(number)
        until = time.monotonic() + _REPLY_SECONDS
        while (waiting := readers.keys() - stacks) and time.monotonic() < until:
            time.sleep(_POLL_SECONDS)
            stacks |= {key: stack for key in waiting if (stack := readers[key].read())}
    return stacks
