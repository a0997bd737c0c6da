"""Jobs in quarantine or behind a breaker: set aside, and brought back. For the gatekeeper and for operators."""

from collections.abc import Iterable
from typing import NamedTuple

from django_pgbroker.domain.states import ParkedReason
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway

#: Pending rows looked at per queue, in claim order: only there do barred jobs stand in the way of others.
_HEAD = 1_000


class Parked(NamedTuple):
    """How many jobs of one type were parked, and why."""

    job_type: str
    reason: ParkedReason
    jobs: int


class Woken(NamedTuple):
    """How many jobs of one queue are pending again."""

    queue: str
    jobs: int


def park_barred_jobs(gateway: Gateway, batch: int) -> list[Parked]:
    """Park up to ``batch`` pending jobs that may not run now; the answer is by job type.

    Raises:
        psycopg.Error: as the server answered; nothing has moved.
    """
    rows = gateway.fetch("park_barred_jobs", {"batch": batch, "head": _HEAD})
    return [Parked(name, ParkedReason(reason), jobs) for name, reason, jobs in rows]


def find_open_keys(gateway: Gateway) -> list[int]:
    """What jobs were parked on and need not wait for any more: negated ids of job types and negated fingerprints.

    Raises:
        psycopg.Error: as the server answered.
    """
    return [int(key) for (key,) in gateway.fetch("find_open_keys")]


def wake_barred_jobs(gateway: Gateway | CallerGateway, keys: Iterable[int], batch: int) -> list[Woken]:
    """Make up to ``batch`` jobs pending again that were parked on these keys; the answer is by queue.

    Raises:
        psycopg.Error, django.db.DatabaseError: as the server answered; nothing has moved.
    """
    params = {"keys": array_of_integers(keys), "batch": batch}
    return [Woken._make(row) for row in gateway.fetch("wake_barred_jobs", params)]
