"""Find the jobs that should start next, and read what the workers hold instead."""

import json
from collections.abc import Collection, Iterable
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.alerts.rules import Alert
from django_pgbroker.domain.stalls import DueJob, Watch
from django_pgbroker.domain.states import JobState
from django_pgbroker.store.alerts import save_alerts
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway

#: The watches share one row of the alert table, which is never sent.
_KIND = "stall_watches"

#: The queues share this many rows in each state, but each gets at least ``_MIN_HEAD``.
_MAX_WAITING, _MIN_HEAD = 1_000, 10
_MAX_RUNNING = 4_000

#: How long the watch of a job that has ended waits for the next job.
_SUCCESSOR_SECONDS = 600.0

MAX_FOLLOWERS = 1_000


class Watches(NamedTuple):
    """The watches by ``DueJob.key``, as of a check."""

    checked_at: datetime
    by_key: dict[str, Watch]


class Claims(NamedTuple):
    """Similar jobs that a worker holds. ``claim_order`` is the highest among the recent claims."""

    worker_id: int
    queue_id: int
    job_type: str
    fair_tenant_id: int | None
    jobs: int
    claim_order: datetime | None
    suspicion: int


class Followers(NamedTuple):
    in_sequence: int = 0
    dependents: int = 0
    run_group_id: int | None = None
    schedule: str | None = None


def read_watches(gateway: Gateway | CallerGateway) -> tuple[Watches, datetime]:
    """Return the stored watches and the database's time."""
    [(now, checked_at, details)] = gateway.fetch("read_stall_watches", {"kind": _KIND})
    known = len(Watch._fields)  # A newer release may have stored more.
    by_key = {key: Watch(*each[:known]) for key, each in json.loads(details or "{}").items()}
    return Watches(checked_at or now, by_key), now


def save_watches(gateway: Gateway, watches: Watches) -> None:
    save_alerts(gateway, [Alert(_KIND, "", watches.by_key, watches.checked_at)], watches.checked_at, ())


def find_due_jobs(gateway: Gateway | CallerGateway, queues: Collection[str], watched: Iterable[int]) -> list[DueJob]:
    if not queues:
        return []
    head = max(_MAX_WAITING // len(queues), _MIN_HEAD)
    params = {
        "queues": array_of_texts(queues),
        "head": head,
        "bound": _MAX_RUNNING,
        "watched": array_of_integers(watched),
    }
    return [DueJob(*row) for row in gateway.fetch("find_due_jobs", params)]


def summarize_claims(gateway: Gateway | CallerGateway, since: datetime) -> list[Claims]:
    return [Claims(*row) for row in gateway.fetch("summarize_claims", {"bound": _MAX_RUNNING, "since": since})]


def find_moving_queues(gateway: Gateway | CallerGateway, since: datetime) -> set[int]:
    return {queue_id for (queue_id,) in gateway.fetch("find_moving_queues", {"since": since})}


def find_unstarted_jobs(gateway: Gateway | CallerGateway, ids: Collection[int]) -> set[int]:
    """Return the jobs that are still pending or postponed, or recently expired or were cancelled without an attempt."""
    params = {"ids": array_of_integers(ids), "seconds": _SUCCESSOR_SECONDS}
    return {job_id for (job_id,) in gateway.fetch("find_unstarted_jobs", params)} if ids else set()


def describe_followers(gateway: Gateway | CallerGateway, job_id: int) -> Followers:
    rows = gateway.fetch("describe_followers", {"id": job_id, "bound": MAX_FOLLOWERS})
    return Followers(*rows[0]) if rows else Followers()


def is_job_pending(gateway: Gateway, job_id: int) -> bool:
    return gateway.fetch("find_live_state", {"id": job_id}) == [(JobState.PENDING,)]
