"""Park and unpark jobs that are suspended by a quarantine or a circuit breaker."""

from collections.abc import Iterable
from typing import NamedTuple

from django_pgbroker.domain.states import ParkedReason
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway

#: The number of pending jobs scanned per queue. Only jobs at the head of a queue slow down claims.
_HEAD = 1_000


class ParkedJobs(NamedTuple):
    """The number of jobs of one type that were parked, and the reason."""

    job_type: str
    reason: ParkedReason
    jobs: int


class WokenJobs(NamedTuple):
    """The number of jobs in one queue that became pending."""

    queue: str
    jobs: int


def park_suspended_jobs(gateway: Gateway, batch: int) -> list[ParkedJobs]:
    """Park up to ``batch`` pending jobs that are suspended. Return the counts by job type."""
    rows = gateway.fetch("park_suspended_jobs", {"batch": batch, "head": _HEAD})
    return [ParkedJobs(name, ParkedReason(reason), jobs) for name, reason, jobs in rows]


def find_released_keys(gateway: Gateway) -> list[int]:
    """Return the ``parked_on`` keys that are no longer suspended: negated job type IDs and negated fingerprints."""
    return [int(key) for (key,) in gateway.fetch("find_released_keys")]


def wake_suspended_jobs(gateway: Gateway | CallerGateway, keys: Iterable[int], batch: int) -> list[WokenJobs]:
    """Unpark up to ``batch`` jobs that are parked on these keys. Return the counts by queue."""
    params = {"keys": array_of_integers(keys), "batch": batch}
    return [WokenJobs._make(row) for row in gateway.fetch("wake_suspended_jobs", params)]
