"""What a running job can ask of, and tell, the worker that holds it: in its own process, or from a child process."""

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from typing import NamedTuple, Protocol

from django.db import DEFAULT_DB_ALIAS

from django_pgbroker import telemetry
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.stops import Stop
from django_pgbroker.registry import JobType


class JobLink(Protocol):
    """Asked from the thread or the loop of the handler; nothing here runs SQL or waits."""

    def find_stop(self, lease_token: int) -> Stop | None:
        """Why the handler of this claim should end, if it should."""

    def deadline_of(self, claim: ClaimedJob, elapsed_seconds: float) -> datetime | None:
        """When an attempt that began so long ago must be over, by the clock of the database."""

    def beat(self, lease_token: int) -> None:
        """The handler of this claim gets on."""

    def report_progress(self, job_id: int, lease_token: int, progress: Progress) -> None:
        """How far the handler of this claim is; only the newest counts."""

    def mark_memory(self, job_id: int, lease_token: int) -> None:
        """This job remembers steps or a cursor; told once in an attempt that uses them, before anything is written."""


def find_deadline(claim: ClaimedJob, elapsed_seconds: float, now: float | None) -> datetime | None:
    """When an attempt that began so long ago must be over: by its time-out or its deadline, whichever is first.

    Args:
        claim: of the job.
        elapsed_seconds: since the handler began.
        now: epoch seconds of the database's clock; None where it is not known yet.
    """
    ends = [] if claim.deadline_at is None else [claim.deadline_at]
    if now is not None and claim.timeout_seconds is not None:
        ends.append(now - elapsed_seconds + claim.timeout_seconds)
    return datetime.fromtimestamp(min(ends), UTC) if ends else None


class StopRequests:
    """Filled by the overseer and the lease keeper; safe to use from any thread. The first reason stays."""

    def __init__(self) -> None:
        self._stops: dict[int, Stop] = {}

    def add(self, lease_token: int, stop: Stop) -> bool:
        """Have the handler of this claim end; False when it is asked to already."""
        return self._stops.setdefault(lease_token, stop) is stop

    def find(self, lease_token: int) -> Stop | None:
        """Why the handler of this claim must end, if it must."""
        return self._stops.get(lease_token)

    def forget(self, lease_token: int) -> None:
        """The claim has a verdict."""
        self._stops.pop(lease_token, None)


class _Watch(NamedTuple):
    claim: ClaimedJob
    timeout_seconds: float
    heard_at: float


class HandlerHeartbeats:
    """When each watched handler was heard of last; safe to use from any thread.

    Args:
        clock: monotonic seconds.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._watched: dict[int, _Watch] = {}
        self._logged: set[int] = set()

    def begin(self, claim: ClaimedJob, timeout_seconds: float) -> None:
        """Watch the handler of this claim: it must be heard of at least this often."""
        self._watched[claim.lease_token] = _Watch(claim, timeout_seconds, self._clock())

    def beat(self, lease_token: int) -> None:
        """The handler of this claim lives and has got on; one that is not watched may say so too."""
        if watch := self._watched.get(lease_token):
            self._watched[lease_token] = watch._replace(heard_at=self._clock())

    def end(self, lease_token: int) -> None:
        """The handler has ended."""
        self._watched.pop(lease_token, None)
        self._logged.discard(lease_token)

    def is_stalled(self, lease_token: int) -> bool:
        """Whether the handler of this claim has been silent for too long."""
        watch = self._watched.get(lease_token)
        return watch is not None and self._clock() - watch.heard_at > watch.timeout_seconds

    def leave_out_stalled(self, claims: list[ClaimedJob]) -> list[ClaimedJob]:
        """The claims whose lease is to be renewed; that of a stalled handler is left to lapse, and told once."""
        if not self._watched:
            return claims
        stalled = {claim.lease_token for claim in claims if self.is_stalled(claim.lease_token)}
        for token in stalled - self._logged:
            self._log(token)
        return [claim for claim in claims if claim.lease_token not in stalled]

    def _log(self, token: int) -> None:
        if watch := self._watched.get(token):
            self._logged.add(token)
            message = (
                f"The handler has not called heartbeat() for {watch.timeout_seconds:g}s. Its lease will "
                "expire and another worker will retry the job."
            )
            telemetry.warning("lease.stalled", message, job=watch.claim.id, token=token)


@dataclass
class Directory:
    """Ids to what they stand for, as this worker's database, under this alias, knows them."""

    job_types: Mapping[int, JobType]
    queues: Mapping[int, str]
    tenants: dict[int, str]
    database: str = DEFAULT_DB_ALIAS

    @cached_property
    def chunks(self) -> dict[int, int]:
        """How many jobs at most one call takes, of the types whose handlers take several."""
        return {type_id: job_type.chunk for type_id, job_type in self.job_types.items() if job_type.chunk}
