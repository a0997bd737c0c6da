"""The interface between a running job and its worker: names, stop requests, heartbeats and progress."""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from typing import NamedTuple, Protocol

from django.db import DEFAULT_DB_ALIAS

from django_pgbroker import telemetry
from django_pgbroker.conf.declarations import MAX_TIMEOUT_SECONDS
from django_pgbroker.domain.forwarding import forwarding_target
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.stops import Stop
from django_pgbroker.registry import JobType, registry


class JobLink(Protocol):
    """The calls that a running job makes to its worker. None of them blocks or runs a query."""

    def find_stop(self, lease_token: int) -> Stop | None:
        """Return the reason that the handler should stop, if any."""

    def deadline_of(self, claim: ClaimedJob, elapsed_seconds: float) -> datetime | None:
        """Return when an attempt that started ``elapsed_seconds`` ago must end, by the database's clock."""

    def beat(self, lease_token: int) -> None:
        """Record a heartbeat of the handler."""

    def report_progress(self, job_id: int, lease_token: int, progress: Progress) -> None:
        """Record the job's progress. Only the latest report is saved."""

    def mark_has_steps(self, job_id: int, lease_token: int) -> None:
        """Record that the job uses steps or a cursor. Called once per attempt, before the first write."""


def find_deadline(claim: ClaimedJob, elapsed_seconds: float, now: float | None) -> datetime | None:
    """Return the earlier of the timeout and the deadline. ``now`` is the database's epoch time, if known."""
    ends = [] if claim.deadline_at is None else [claim.deadline_at]
    if now is not None and claim.timeout_seconds is not None:
        ends.append(now - elapsed_seconds + claim.timeout_seconds)
    return datetime.fromtimestamp(min(ends), UTC) if ends else None


class StopRequests:
    """The reasons that handlers must stop, by fencing token. Thread-safe. The first reason is kept."""

    def __init__(self) -> None:
        self._stops: dict[int, Stop] = {}

    def add(self, lease_token: int, stop: Stop) -> bool:
        """Request a stop. Return ``False`` if one was already requested."""
        return self._stops.setdefault(lease_token, stop) is stop

    def find(self, lease_token: int) -> Stop | None:
        return self._stops.get(lease_token)

    def forget_all(self, lease_tokens: Iterable[int]) -> None:
        if self._stops:
            for token in lease_tokens:
                self._stops.pop(token, None)


class _Watch(NamedTuple):
    claim: ClaimedJob
    timeout_seconds: float
    heartbeat_at: float


class HandlerHeartbeats:
    """The last heartbeat of each running handler that has a ``heartbeat_timeout``. Thread-safe."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.directory = Directory({}, {})
        self._clock = clock
        self._watched: dict[int, _Watch] = {}
        self._logged: set[int] = set()

    def begin(self, claim: ClaimedJob, timeout_seconds: float) -> None:
        self._watched[claim.lease_token] = _Watch(claim, timeout_seconds, self._clock())

    def beat(self, lease_token: int) -> None:
        if watch := self._watched.get(lease_token):
            self._watched[lease_token] = watch._replace(heartbeat_at=self._clock())

    def end(self, lease_token: int) -> None:
        self._watched.pop(lease_token, None)
        self._logged.discard(lease_token)

    def is_stalled(self, lease_token: int) -> bool:
        watch = self._watched.get(lease_token)
        return watch is not None and self._clock() - watch.heartbeat_at > watch.timeout_seconds

    def leave_out_stalled(self, claims: list[ClaimedJob]) -> list[ClaimedJob]:
        """Return the claims to renew. The lease of a stalled handler is left to expire, which is logged once.

        That would free its concurrency limits and sequence, so the timeout monitor stops such a handler instead.
        """
        if not self._watched:
            return claims
        stalled = {claim.lease_token for claim in claims if not claim.key_ids and self.is_stalled(claim.lease_token)}
        for token in stalled - self._logged:
            self._log(token)
        return [claim for claim in claims if claim.lease_token not in stalled]

    def _log(self, token: int) -> None:
        if watch := self._watched.get(token):
            self._logged.add(token)
            message = (
                f"The handler has not called heartbeat() for {watch.timeout_seconds:g}s. Its lease will "
                "expire and the job will be reclaimed."
            )
            telemetry.warning("lease.stalled", message, about=self.directory.identify(watch.claim), token=token)


@dataclass
class Directory:
    """The job types and queues of one database, by ID, and the ID of the worker that uses them."""

    job_types: Mapping[int, JobType]
    queues: Mapping[int, str]
    database: str = DEFAULT_DB_ALIAS
    worker_id: int | None = None

    @property
    def at_most_once_type_ids(self) -> set[int]:
        return {type_id for type_id, each in self.job_types.items() if each.at_most_once}

    def identify(self, claim: ClaimedJob) -> JobIdentity:
        job_type, queue = self.job_types.get(claim.job_type_id), self.queues.get(claim.queue_id)
        name = job_type.name if job_type else None
        return JobIdentity(
            claim.id, name, queue, claim.tenant_name, claim.attempt, self.worker_id, claim.correlation_id
        )

    def apply_timeouts(self, claims: Sequence[ClaimedJob]) -> list[ClaimedJob]:
        """Return the claims with the timeouts that their senders have left to the worker."""
        return [self._apply_timeout(each) if each.timeout_seconds == MAX_TIMEOUT_SECONDS else each for each in claims]

    def _apply_timeout(self, claim: ClaimedJob) -> ClaimedJob:
        job_type = self.job_types[claim.job_type_id]
        is_changed = job_type.has_workers_timeout and job_type.timeout_seconds != claim.timeout_seconds
        return claim._replace(timeout_seconds=job_type.timeout_seconds) if is_changed else claim

    @property
    def omitting_successes(self) -> list[int]:
        """The IDs of the job types with ``keep="failures"`` or ``keep="none"``."""
        return [type_id for type_id, job_type in self.job_types.items() if job_type.keep != "all"]

    @cached_property
    def forwarded_without_history(self) -> list[str]:
        """The names of such job types, whichever worker runs them, if this one forwards jobs to other databases."""
        if not any(forwarding_target(each.name) for each in self.job_types.values()):
            return []
        return [name for each in registry.all() if each.keep != "all" for name in each.names]

    @cached_property
    def chunks(self) -> dict[int, int]:
        """The chunk size of each chunked job type, by ID."""
        return {type_id: job_type.chunk for type_id, job_type in self.job_types.items() if job_type.chunk}
