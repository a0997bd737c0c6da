"""The protocol between a worker and a child process: frames on a socket, and a page of shared memory."""

import math
import mmap
import os
import pickle
import struct
import tempfile
import time
from collections.abc import Iterator, Sequence
from enum import Enum
from typing import Any, NamedTuple

from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import Stop, StopKind

_HEADER = struct.Struct("<cI")
_COMPLETED = struct.Struct("<qqq")

#: Where recalled claims go: to other children, or back to their queue.
TO_OTHERS, TO_QUEUE = b"o", b"q"

PAGE_SIZE = 1024
_REASON = slice(128, 640)
_KINDS = list(StopKind)

#: Indexes of the integers (bytes 0 to 63) and of the times (bytes 64 to 127).
_RUNNING, _STOPPED, _KIND, _INTERRUPTS, _REASON_SIZE, _WORKER_ID, _PAUSED = range(7)
_BEGUN_AT, _HEARTBEAT_AT, _CLOCK_OFFSET = range(3)


class Frame(Enum):
    """The worker sends the frames from CONFIG to RECALL, and the child the rest. RECALL gets a reply."""

    CONFIG = b"b"
    QUEUES = b"q"
    MUTED = b"u"
    CLAIMS = b"c"
    STACK = b"s"
    RECALL = b"r"
    READY = b"y"
    FAILED = b"f"
    COMPLETED = b"d"
    RESULT = b"v"
    RETIRED = b"e"
    PROGRESS = b"p"
    HAS_STEPS = b"m"
    LOG = b"l"
    NO_CONNECTION = b"n"


class ChildConfig(NamedTuple):
    """The first message to a child.

    ``databases`` has the connection settings by alias. ``job_types`` maps each ID to a name and the handler's module.
    ``runs_checks`` and ``imports_urlconf`` say how the worker imported more modules after Django had started.
    ``exit_seconds`` is the time that exit hooks get.
    """

    settings_module: str | None
    sys_path: list[str]
    python_path: str | None
    databases: dict[str, dict[str, Any]]
    job_types: dict[int, tuple[str, str]]
    database: str
    result_limit_bytes: int
    memory_limit_mb: int | None
    max_jobs: int | None
    logs_jobs: bool = False
    shares_connections: bool = False
    runs_checks: bool = False
    imports_urlconf: bool = False
    exit_seconds: float = 10.0
    lease_seconds: float = 60.0
    records_messages: bool = False


def pack(frame: Frame, content: bytes = b"") -> bytes:
    return _HEADER.pack(frame.value, len(content)) + content


def pack_object(frame: Frame, content: object) -> bytes:
    return pack(frame, pickle.dumps(content))


def unpack_object(content: bytes) -> Any:
    """Unpickling is safe here, because both ends of the socket are our own processes."""
    return pickle.loads(content)  # noqa: S301


def pack_claims(claims: Sequence[ClaimedJob]) -> bytes:
    return pack_object(Frame.CLAIMS, [tuple(claim) for claim in claims])


def unpack_claims(content: bytes) -> list[ClaimedJob]:
    return [ClaimedJob._make(row) for row in unpack_object(content)]


def pack_result(result: AttemptResult) -> bytes:
    """Pack an outcome. A success without a result has a compact format."""
    job_id, token, outcome, _, _, ran, value, _, reason, is_recorded, _, _ = result
    if outcome is Outcome.COMPLETED and value is None and reason is None and not is_recorded:
        return pack(Frame.COMPLETED, _COMPLETED.pack(job_id, token, ran))
    return pack_object(Frame.RESULT, result)


def unpack_completed(content: bytes) -> AttemptResult:
    job_id, token, ran = _COMPLETED.unpack(content)
    return AttemptResult(job_id, token, Outcome.COMPLETED, JobState.COMPLETED, 0.0, ran)


class FrameReader:
    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> Iterator[tuple[Frame, bytes]]:
        """Yield the frames that ``data`` completes."""
        buffer = self._buffer
        buffer += data
        position = 0
        try:
            while len(buffer) - position >= _HEADER.size:
                kind, size = _HEADER.unpack_from(buffer, position)
                end = position + _HEADER.size + size
                if len(buffer) < end:
                    return
                content = bytes(buffer[position + _HEADER.size : end])
                position = end
                yield Frame(kind), content
        finally:
            del buffer[:position]


class CurrentJob(NamedTuple):
    """The fencing token of the job that a child is running, and its monotonic start time."""

    token: int
    begun_at: float


def make_page_file() -> int:
    """Return the file descriptor of a new anonymous page."""
    if hasattr(os, "memfd_create"):
        descriptor = os.memfd_create("pgbroker-child")
    else:
        with tempfile.TemporaryFile() as file:
            descriptor = os.dup(file.fileno())
    os.ftruncate(descriptor, PAGE_SIZE)
    return descriptor


class SharedPage:
    """Shared memory for the running job, its heartbeat and stop requests. The descriptor can be closed afterwards.

    Each number is eight aligned bytes and has one writer, so no locks are needed.
    """

    def __init__(self, descriptor: int) -> None:
        self._bytes = memoryview(mmap.mmap(descriptor, PAGE_SIZE))
        self._numbers = self._bytes[:64].cast("q")
        self._times = self._bytes[64:128].cast("d")

    # -------------------------------------------------------------------------------------------- by the child

    def begin(self, token: int) -> None:
        self._times[_BEGUN_AT] = self._times[_HEARTBEAT_AT] = time.monotonic()
        self._numbers[_RUNNING] = token

    def end(self) -> None:
        """Clear the running job. Call this only after its outcome has been sent."""
        self._numbers[_RUNNING] = 0

    def beat(self) -> None:
        self._times[_HEARTBEAT_AT] = time.monotonic()

    def set_paused(self, is_paused: bool) -> None:
        self._numbers[_PAUSED] = is_paused

    def find_stop(self, token: int) -> Stop | None:
        if self._numbers[_STOPPED] != token:
            return None
        reason = bytes(self._bytes[_REASON])[: self._numbers[_REASON_SIZE]]
        return Stop(_KINDS[self._numbers[_KIND]], reason.decode(errors="replace"))

    @property
    def interrupts(self) -> int:
        """The total number of interrupts that the worker has requested."""
        return self._numbers[_INTERRUPTS]

    @property
    def worker_id(self) -> int | None:
        """The worker's ID, which changes if it registers again."""
        return self._numbers[_WORKER_ID] or None

    def now(self) -> float | None:
        """Return the database's epoch time, if the worker knows it."""
        offset = self._times[_CLOCK_OFFSET]
        return None if math.isnan(offset) else offset + time.monotonic()

    # -------------------------------------------------------------------------------------------- by the worker

    @property
    def current_job(self) -> CurrentJob | None:
        token = self._numbers[_RUNNING]
        return CurrentJob(token, self._times[_BEGUN_AT]) if token else None

    @property
    def heartbeat_at(self) -> float:
        return self._times[_HEARTBEAT_AT]

    @property
    def is_paused(self) -> bool:
        """Whether the child is waiting in a debugger."""
        return bool(self._numbers[_PAUSED])

    def request_stop(self, token: int, stop: Stop) -> None:
        """Store a stop request for the handler to read."""
        reason = stop.reason.encode()[: _REASON.stop - _REASON.start]
        self._bytes[_REASON.start : _REASON.start + len(reason)] = reason
        self._numbers[_REASON_SIZE] = len(reason)
        self._numbers[_KIND] = _KINDS.index(stop.kind)
        self._numbers[_STOPPED] = token

    def count_interrupt(self) -> None:
        """Count an interrupt request. The signal follows."""
        self._numbers[_INTERRUPTS] += 1

    def set_worker_id(self, worker_id: int | None) -> None:
        self._numbers[_WORKER_ID] = worker_id or 0

    def set_clock(self, epoch_seconds: float | None) -> None:
        self._times[_CLOCK_OFFSET] = math.nan if epoch_seconds is None else epoch_seconds - time.monotonic()
