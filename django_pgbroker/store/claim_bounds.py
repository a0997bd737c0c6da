"""The lower bounds of a claim, and the search for jobs below them. See "Long transactions" in docs/design.md."""

from collections.abc import Mapping
from typing import Any, NamedTuple

import psycopg

from django_pgbroker.store.gateway import Gateway


class OrderRange(NamedTuple):
    """A range of ``claim_order`` in epoch seconds, without its end."""

    starts_at: float
    ends_at: float


class SkippedJobs(NamedTuple):
    """The result of searching one ``OrderRange``. ``has_overdue`` refers to scheduled jobs that were not promoted."""

    jobs: int
    has_overdue: bool
    seconds: float


#: A search returns at most this many jobs.
MAX_SKIPPED = 1_000


def send_find_skipped_jobs(gateway: Gateway, params: Mapping[str, Any], orders: OrderRange) -> psycopg.Cursor[Any]:
    """Search for jobs that the claim with ``params`` would miss. Send this just before that claim."""
    return gateway.send("find_skipped_jobs", {**params, **orders._asdict(), "most": MAX_SKIPPED})


def read_skipped_jobs(cursor: psycopg.Cursor[Any]) -> SkippedJobs:
    [row] = cursor.fetchall()
    return SkippedJobs._make(row)


def send_read_pending_jobs(gateway: Gateway) -> psycopg.Cursor[Any]:
    """Ask for the jobs that may be left below a lower bound. Send this last in a poll cycle."""
    return gateway.send("read_pending_jobs")


def read_pending_jobs(cursor: psycopg.Cursor[Any]) -> set[int]:
    [(ids,)] = cursor.fetchall()
    return set(ids or ())
