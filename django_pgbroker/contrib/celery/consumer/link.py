"""A socket between Celery's main process and its sidecar, and the messages that they exchange."""

import pickle
import socket
import struct
import threading
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple, Self

from django_pgbroker.contrib.celery.consumer.tickets import Start
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import JobState, Outcome

_HEADER = struct.Struct("<I")
_READ_BYTES = 65_536

#: The most offers that wait for a slot. The worker reports when a third are left, so that one message has many tasks.
MAX_OFFERS = 12


class Link:
    """One end of the socket. Any thread can send, and so can a signal handler."""

    def __init__(self, end: socket.socket) -> None:
        end.settimeout(None)  # A project can set a default.
        self._socket = end
        self._sending = threading.RLock()
        self._is_flushing = False
        self._unsent: deque[object] = deque()
        self._outgoing = bytearray()
        self._buffer = bytearray()
        #: Whether a send has found that the other process has exited.
        self.is_broken = False
        self.fileno = end.fileno
        self.close = end.close
        self.setblocking = end.setblocking

    @classmethod
    def pair(cls) -> tuple[Self, Self]:
        first, second = socket.socketpair()
        return cls(first), cls(second)

    def send(self, *messages: object) -> None:
        self.put(*messages)
        self.flush()

    def put(self, *messages: object) -> None:
        """Keep messages for the next ``flush()``. Each flush wakes the other process, which costs as much as a task."""
        self._unsent.extend(messages)

    def flush(self) -> None:
        """Does nothing if the other process has exited, which ``receive()`` reports."""
        if not (self._unsent or self._outgoing):
            return
        with self._sending:
            if self._is_flushing:  # In a signal handler.
                return
            self._is_flushing = True
            try:
                while self._unsent or self._outgoing:
                    if messages := [self._unsent.popleft() for _ in range(len(self._unsent))]:
                        data = pickle.dumps(messages)
                        self._outgoing += _HEADER.pack(len(data)) + data
                    del self._outgoing[: self._socket.send(self._outgoing)]
            except BlockingIOError:
                pass
            except OSError:
                self._outgoing.clear()
                self.is_broken = True
            finally:
                self._is_flushing = False

    @property
    def is_full(self) -> bool:
        """Whether a link that doesn't block needs another ``flush()``."""
        return bool(self._outgoing)

    def receive(self) -> list[Any]:
        """Wait for data, and return the messages that it completes. Raises ``EOFError`` if the other end has closed."""
        try:
            data = self._socket.recv(_READ_BYTES)
        except BlockingIOError:
            return []
        except OSError:
            data = b""
        if not data:
            raise EOFError
        buffer, messages = self._buffer, []
        buffer += data
        while len(buffer) >= _HEADER.size and len(buffer) >= (end := _HEADER.size + _HEADER.unpack_from(buffer)[0]):
            messages += pickle.loads(buffer[_HEADER.size : end])  # noqa: S301 - both ends are our own processes
            del buffer[:end]
        return messages

    def finish_sending(self) -> None:
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)


# ------------------------------------------------------------------------------------------------ from the main process


class OwnLimit(NamedTuple):
    """A rate limit for one worker."""

    per_second: float
    burst: float = 1


class Consuming(NamedTuple):
    """The worker's queues, and for each task, whether it may run again after a crash, its rate limit and ``keep``."""

    queues: frozenset[str]
    tasks: dict[str, tuple[bool, Any, str]]
    own_limits: Mapping[str, OwnLimit] = {}


class RateLimitChanged(NamedTuple):
    task_name: str
    rate_limit: Any


class Capacity(NamedTuple):
    """How many tasks the worker can hold."""

    tasks: int
    takes_offers: bool = False


class OfferResult(NamedTuple):
    lease_token: int
    is_accepted: bool


class Finished(NamedTuple):
    """A task's outcome. ``is_reported`` says whether Celery has stored the task's state and sent its signals."""

    result: AttemptResult
    is_reported: bool = True
    #: A retry that the task's process could not save.
    retry: TaskMessage | None = None
    #: Whether the task hasn't started because its slot couldn't log in.
    lacks_connection: bool = False

    @classmethod
    def of(cls, outcome: Outcome = Outcome.COMPLETED, state: JobState = JobState.COMPLETED, **fields: Any) -> Self:
        """Return an outcome that belongs to no job yet. Its ``result`` is plain text."""
        return cls(AttemptResult(0, 0, outcome, state, **fields))


class Draining(NamedTuple):
    """The worker takes no more tasks."""


class Closed(NamedTuple):
    """The worker's pool has stopped. Of the unfinished tasks, only those with these fencing tokens may have started."""

    started: set[int]


# ------------------------------------------------------------------------------------------------ from the sidecar


class Ready(NamedTuple):
    """The database is available."""


class Deliver(NamedTuple):
    """A task to run now. ``own_limit`` is the one that the sidecar has applied."""

    start: Start
    message: TaskMessage
    is_revoked: bool
    own_limit: OwnLimit | None = None

    @property
    def claim(self) -> ClaimedJob:
        return self.start.claim


class Offer(NamedTuple):
    """A task to run if a success frees a slot before the monotonic time ``expires_at``."""

    task: Deliver
    expires_at: float


class Terminate(NamedTuple):
    """Stop a task. With ``is_revoked`` its job was cancelled, and otherwise it may run again elsewhere."""

    lease_token: int
    signal: int
    is_revoked: bool


class Check(NamedTuple):
    """Report the running tasks that Celery no longer has, and send this message back."""


class Resize(NamedTuple):
    """An operator has requested this concurrency."""

    concurrency: int


class Command(NamedTuple):
    """A control command, as the transport serialized it."""

    body: str


class Stopped(NamedTuple):
    """The sidecar holds no more jobs, and has lost none."""
