"""What a worker and its child processes say to each other: frames over a socket. The page says what must not wait."""

import math
import mmap
import os
import pickle
import struct
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from enum import Enum
from typing import Any, NamedTuple

from django_pgbroker.domain.records import ClaimedJob, Verdict
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import Stop, StopKind

_HEADER = struct.Struct("<cI")
_COMPLETED = struct.Struct("<qqq")

_SIZE = 1024
_REASON = slice(128, 640)
_KINDS = list(StopKind)

#: Positions of the whole numbers, in bytes 0 to 63, and of the times, in bytes 64 to 127.
_RUNNING, _STOPPED, _KIND, _CALLS, _REASON_SIZE = range(5)
_BEGUN_AT, _HEARD_AT, _CLOCK_OFFSET = range(3)


class Frame(Enum):
    """What a frame says; to the child: BRIEF, CLAIMS and RECALL; from it: the others, and RECALL as the answer."""

    CONFIG = b"b"
    CLAIMS = b"c"
    RECALL = b"r"
    READY = b"y"
    FAILED = b"f"
    COMPLETED = b"d"
    VERDICT = b"v"
    RETIRED = b"e"
    PROGRESS = b"p"
    MEMORY = b"m"


class ChildConfig(NamedTuple):
    """What a child must know before its first job.

    Args:
        settings_module: of Django.
        sys_path: of the worker.
        python_path: the environment's ``PYTHONPATH`` as the worker has it.
        databases: by alias, what of its settings says where the server and the database are.
        job_types: by id, the name and the module of the handler.
        queues: by id, the name.
        database: the alias of the database that holds the jobs.
        result_limit_bytes: the most JSON that a result may take.
        memory_limit_mb: of the process; None is without limit.
        max_jobs: after which it ends; None is never.
    """

    settings_module: str
    sys_path: list[str]
    python_path: str | None
    databases: dict[str, dict[str, Any]]
    job_types: dict[int, tuple[str, str]]
    queues: dict[int, str]
    database: str
    result_limit_bytes: int
    memory_limit_mb: int | None
    max_jobs: int | None


def pack(frame: Frame, content: bytes = b"") -> bytes:
    """One frame."""
    return _HEADER.pack(frame.value, len(content)) + content


def pack_object(frame: Frame, content: object) -> bytes:
    """One frame with anything that our own code has made."""
    return pack(frame, pickle.dumps(content))


def unpack_object(content: bytes) -> Any:
    """What ``pack_object`` was given; both ends of the socket are ours."""
    return pickle.loads(content)  # noqa: S301


def pack_claims(claims: Sequence[ClaimedJob], tenants: Mapping[int, str]) -> bytes:
    """Claims to run, and the names of their tenants."""
    names = {claim.tenant_id: tenants[claim.tenant_id] for claim in claims}
    return pack_object(Frame.CLAIMS, ([tuple(claim) for claim in claims], names))


def unpack_claims(content: bytes) -> tuple[list[ClaimedJob], dict[int, str]]:
    """As ``pack_claims`` was given them."""
    rows, names = unpack_object(content)
    return [ClaimedJob._make(row) for row in rows], names


def pack_verdict(verdict: Verdict) -> bytes:
    """A verdict; the most usual one in few bytes."""
    job_id, token, outcome, _, _, ran, result, _, reason, is_recorded = verdict
    if outcome is Outcome.COMPLETED and result is None and reason is None and not is_recorded:
        return pack(Frame.COMPLETED, _COMPLETED.pack(job_id, token, ran))
    return pack_object(Frame.VERDICT, verdict)


def unpack_completed(content: bytes) -> Verdict:
    """The verdict of a COMPLETED frame."""
    job_id, token, ran = _COMPLETED.unpack(content)
    return Verdict(job_id, token, Outcome.COMPLETED, JobState.COMPLETED, 0.0, ran)


class FrameReader:
    """Cuts what arrives into frames."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> Iterator[tuple[Frame, bytes]]:
        """The frames that are complete with this data."""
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
    """What a child runs: the token of the claim, and since when, in monotonic seconds."""

    token: int
    begun_at: float


def make_page_file() -> int:
    """A file descriptor of a new, empty page; it has no name."""
    if hasattr(os, "memfd_create"):
        descriptor = os.memfd_create("pgbroker-child")
    else:
        with tempfile.TemporaryFile() as file:
            descriptor = os.dup(file.fileno())
    os.ftruncate(descriptor, _SIZE)
    return descriptor


class SharedPage:
    """The page behind a file descriptor, which may be closed after.

    Args:
        descriptor: as ``make_page_file`` made it.
    """

    def __init__(self, descriptor: int) -> None:
        self._bytes = memoryview(mmap.mmap(descriptor, _SIZE))
        self._numbers = self._bytes[:64].cast("q")
        self._times = self._bytes[64:128].cast("d")

    # -------------------------------------------------------------------------------------------- by the child

    def begin(self, token: int) -> None:
        """A handler is about to run."""
        self._times[_BEGUN_AT] = self._times[_HEARD_AT] = time.monotonic()
        self._numbers[_RUNNING] = token

    def end(self) -> None:
        """Its verdict is on the way: whatever happens now, it will arrive."""
        self._numbers[_RUNNING] = 0

    def beat(self) -> None:
        """The handler gets on."""
        self._times[_HEARD_AT] = time.monotonic()

    def find_stop(self, token: int) -> Stop | None:
        """Why the handler of this claim should end, if it should."""
        if self._numbers[_STOPPED] != token:
            return None
        reason = bytes(self._bytes[_REASON])[: self._numbers[_REASON_SIZE]]
        return Stop(_KINDS[self._numbers[_KIND]], reason.decode(errors="replace"))

    @property
    def calls(self) -> int:
        """How often the worker has called for an end, of whatever claim."""
        return self._numbers[_CALLS]

    def now(self) -> float | None:
        """The time of the database in epoch seconds, where the worker knows it."""
        offset = self._times[_CLOCK_OFFSET]
        return None if math.isnan(offset) else offset + time.monotonic()

    # -------------------------------------------------------------------------------------------- by the worker

    @property
    def current_job(self) -> CurrentJob | None:
        """What runs at this moment."""
        token = self._numbers[_RUNNING]
        return CurrentJob(token, self._times[_BEGUN_AT]) if token else None

    @property
    def heard_at(self) -> float:
        """When the handler was heard of last, in monotonic seconds."""
        return self._times[_HEARD_AT]

    def tell(self, token: int, stop: Stop) -> None:
        """Have the handler of this claim end; it reads it when it asks."""
        reason = stop.reason.encode()[: _REASON.stop - _REASON.start]
        self._bytes[_REASON.start : _REASON.start + len(reason)] = reason
        self._numbers[_REASON_SIZE] = len(reason)
        self._numbers[_KIND] = _KINDS.index(stop.kind)
        self._numbers[_STOPPED] = token

    def call(self) -> None:
        """A signal follows: the handler is not only to be told, but to be interrupted."""
        self._numbers[_CALLS] += 1

    def set_clock(self, epoch_seconds: float | None) -> None:
        """The time of the database now."""
        self._times[_CLOCK_OFFSET] = math.nan if epoch_seconds is None else epoch_seconds - time.monotonic()
