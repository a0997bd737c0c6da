"""Shared memory that says which tasks have started. Celery only knows which ones it has passed to its pool.

The sidecar issues a ticket for each task, and the task's slot uses it just before the start. The sidecar and the main
process can withdraw it. Each side writes its own byte and then reads the other's, so both can't succeed.
"""

import mmap
import os
import tempfile
from collections import deque
from typing import IO, NamedTuple

from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.records import ClaimedJob

#: Far more than a worker holds at once.
_COUNT = 65_536


class Ticket(NamedTuple):
    """A place in the file at ``path``."""

    path: str
    number: int

    def use(self) -> bool:
        """Return whether the task may start."""
        page = _open(self.path)
        page[2 * self.number] = True
        return not page[2 * self.number + 1]

    def withdraw(self) -> bool:
        """Return whether the task hasn't started. It then never will."""
        page = _open(self.path)
        page[2 * self.number + 1] = True
        return not page[2 * self.number]


class Start(NamedTuple):
    """What a slot needs to start a task. ``claim`` has no arguments."""

    claim: ClaimedJob
    about: JobIdentity
    database: str
    at_most_once: bool
    ticket: Ticket


class Tickets:
    """Create this in the main process before it forks. A child that is spawned instead opens the file by its path."""

    def __init__(self) -> None:
        self._file: IO[bytes]
        if hasattr(os, "memfd_create"):  # It needs no writable folder, and a crash leaves nothing behind.
            self._file = os.fdopen(os.memfd_create("pgbroker-tickets"), "r+b")
            self._path = f"/proc/{os.getpid()}/fd/{self._file.fileno()}"
        else:
            self._file = tempfile.NamedTemporaryFile(prefix="pgbroker-tickets-")  # noqa: SIM115
            self._path = self._file.name
        self._file.truncate(2 * _COUNT)
        _pages[self._path] = mmap.mmap(self._file.fileno(), 0)
        self._returned: deque[int] = deque()
        self._new = iter(range(_COUNT))

    def issue(self) -> Ticket:
        """A number is reused as late as possible."""
        if (number := next(self._new, None)) is None:
            number = self._returned.popleft()
        _open(self._path)[2 * number : 2 * number + 2] = bytes(2)
        return Ticket(self._path, number)

    def take_back(self, ticket: Ticket) -> None:
        self._returned.append(ticket.number)


_pages: dict[str, mmap.mmap] = {}


def _open(path: str) -> mmap.mmap:
    if path not in _pages:
        with open(path, "r+b") as file:  # noqa: PTH123
            _pages[path] = mmap.mmap(file.fileno(), 0)
    return _pages[path]
