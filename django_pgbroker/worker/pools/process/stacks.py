"""Read the stack of a child process's handler, without disturbing it.

The child's reader thread appends its reply to the file behind the shared page. If a C function holds the GIL, no Python
code can reply, so a signal makes ``faulthandler`` write the stack. Only the reader thread receives that signal, because
it would end a system call of the handler with ``EINTR``. It is ignored by default, so a handler can reset it.
"""

import faulthandler
import os
import signal
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress

from django_pgbroker.worker.handlers.stacks import format_dump, format_stacks
from django_pgbroker.worker.pools.process.protocol import PAGE_SIZE, SharedPage

_REPLY_SECONDS = 0.25
_POLL_SECONDS = 0.01
_MAX_REPLY_BYTES = 1_000_000

#: Surrounds a reply from Python code.
_MARK = b"\0"


class StackWriter:
    """The child's end. Create it in the main thread, before any other thread starts."""

    def __init__(self, page: SharedPage, descriptor: int) -> None:
        self._page = page
        self._descriptor = descriptor
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGWINCH})
        faulthandler.register(signal.SIGWINCH, descriptor, all_threads=True)

    def accept_signal(self) -> None:
        """Let the calling thread receive the signal."""
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGWINCH})

    def reply(self) -> None:
        with suppress(Exception):
            if job := self._page.current_job:
                stack = format_stacks({job.token: [threading.main_thread().ident]})[job.token]
                os.write(self._descriptor, _MARK + stack.encode(errors="backslashreplace") + _MARK)


class StackReader:
    """The worker's end. It owns the descriptor, whose file position it shares with the child."""

    def __init__(self, descriptor: int, ask: Callable[[], None], send_signal: Callable[[int], None]) -> None:
        self._file = open(descriptor, "r+b", buffering=0)  # noqa: SIM115
        self._ask = ask
        self._send_signal = send_signal
        self._seen = b""

    def close(self) -> None:
        self._file.close()

    def request(self, *, by_signal: bool) -> None:
        with suppress(OSError, ValueError):  # The child has exited.
            self._file.truncate(self._file.seek(PAGE_SIZE))
            self._seen = b""
            if by_signal:
                self._send_signal(signal.SIGWINCH)
            else:
                self._ask()

    def read(self) -> str:
        """Return the reply once it is complete. ``faulthandler`` marks no end, so its output must have stopped."""
        previous = self._seen
        with suppress(OSError, ValueError):
            self._seen = os.pread(self._file.fileno(), _MAX_REPLY_BYTES, PAGE_SIZE)
        match self._seen.split(_MARK):
            case [_, reply, _, *_]:
                return reply.decode(errors="replace")
        main_thread = self._seen.rpartition(b"\n\n")[2]  # The oldest thread comes last.
        return format_dump(main_thread.decode(errors="replace")) if self._seen == previous else ""


def read_stacks(readers: Mapping[int, StackReader]) -> dict[int, str]:
    """Ask all children at once. Return the stacks of those that reply in time, under the keys of ``readers``."""
    stacks: dict[int, str] = {}
    for by_signal in (False, True):
        for key in readers.keys() - stacks:
            readers[key].request(by_signal=by_signal)
        until = time.monotonic() + _REPLY_SECONDS
        while (waiting := readers.keys() - stacks) and time.monotonic() < until:
            time.sleep(_POLL_SECONDS)
            stacks |= {key: stack for key in waiting if (stack := readers[key].read())}
    return stacks
