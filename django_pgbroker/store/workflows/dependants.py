"""Unblock the dependents of jobs that have just completed."""

from collections.abc import Iterable
from typing import Any, NamedTuple

import psycopg

from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway

#: The limit per poll cycle, which must stay short. Maintenance releases the rest of a larger fan-out.
MAX_RELEASED = 2_000


class Released(NamedTuple):
    """The queues that have new pending jobs, and the parents that still have dependents to update."""

    queues: list[str]
    untold: list[int]


def send_release_dependants(gateway: Gateway, ids: Iterable[int]) -> psycopg.Cursor[Any]:
    """Unblock up to ``MAX_RELEASED`` dependents of completed jobs. Read the result with ``read_released()``.

    Call this in the transaction that acknowledged the jobs. Releasing twice is harmless.
    """
    return gateway.send("release_dependants", {"ids": array_of_integers(ids), "most": MAX_RELEASED})


def read_released(cursor: psycopg.Cursor[Any]) -> Released:
    rows = cursor.fetchall()
    return Released(
        [name for name, _ in rows if name is not None], [job_id for _, job_id in rows if job_id is not None]
    )
