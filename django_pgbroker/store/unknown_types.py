"""Park and unpark jobs whose type no live worker knows."""

from collections.abc import Iterable
from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_texts
from django_pgbroker.store.gateway import Gateway

#: The number of pending jobs scanned per queue. Only jobs at the head of a queue slow down claims.
_HEAD = 1_000


class Moved(NamedTuple):
    """The number of jobs moved for one job type or queue."""

    name: str
    jobs: int


def park_unknown_jobs(gateway: Gateway, batch: int, declared: Iterable[str] = ()) -> list[Moved]:
    """Park up to ``batch`` pending jobs whose type no worker has had for a minute. Return the counts by job type.

    Nothing is parked if there are no live workers. The job types in ``declared`` count as known, even if every worker
    excludes them.
    """
    params = {"batch": batch, "head": _HEAD, "declared": array_of_texts(declared)}
    return [Moved(*row) for row in gateway.fetch("park_unknown_jobs", params)]


def wake_known_jobs(gateway: Gateway, batch: int) -> list[Moved]:
    """Unpark up to ``batch`` jobs whose type a live worker now knows. Return the counts by queue."""
    return [Moved(*row) for row in gateway.fetch("wake_known_jobs", {"batch": batch})]
