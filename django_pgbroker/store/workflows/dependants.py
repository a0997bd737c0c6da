"""Unblock what waited for jobs that are now completed. Called in the worker's turn, right after the acknowledge."""

from collections.abc import Iterable
from typing import Any, NamedTuple

import psycopg

from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway

#: In one turn, which must stay short; what is left of a larger fan-out is for the settler.
MAX_RELEASED = 2_000


class Released(NamedTuple):
    """What a release did: ``queues`` have new pending jobs; some dependants of ``untold`` jobs are still to be told."""

    queues: list[str]
    untold: list[int]


def send_release_dependants(gateway: Gateway, ids: Iterable[int]) -> psycopg.Cursor[Any]:
    """Release ``MAX_RELEASED`` dependants of completed jobs at most; ``read_released`` reads the answer.

    Args:
        gateway: the connection that acknowledged them, in the same transaction.
        ids: jobs that were archived as completed a moment ago; releasing twice is harmless.
    """
    return gateway.send("release_dependants", {"ids": array_of_integers(ids), "most": MAX_RELEASED})


def read_released(cursor: psycopg.Cursor[Any]) -> Released:
    """The answer of ``send_release_dependants``."""
    rows = cursor.fetchall()
    return Released(
        [name for name, _ in rows if name is not None], [job_id for _, job_id in rows if job_id is not None]
    )
