"""Find the problems that alerts, ``pgbroker_status`` and the doctor report."""

from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from django_pgbroker.domain.alerts.rules import (
    FAILING_FOR,
    MANY_INTERRUPTIONS,
    NEW_FOR,
    REPEAT_AFTER,
    TOLERANCE,
    AlertKind,
    Incident,
)
from django_pgbroker.domain.worker_status import LOST_AFTER_HEARTBEATS
from django_pgbroker.store.arrays import array_of_datetimes, array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.live_workers import list_served_queues

#: Counts stop at these numbers.
MAX_DUE_JOBS = 1_000
MAX_DEAD_LETTERS = 10_000
_MAX_SCHEDULES = 10_000

#: The limits of the search for errors that keep failing: recent errors, their queues, and jobs whose attempts are read.
_RETRY_LIMITS = {"errors": 100, "queues": 10, "bound": 500, "per_type": 50, "inspected": 200}

#: An opened breaker or a missed run is only noticed by a check within this time.
_RECENT_SECONDS = 900.0

_LOST_AFTER = {"lost_after": float(LOST_AFTER_HEARTBEATS)}


class UnservedQueue(NamedTuple):
    id: int
    name: str
    jobs: int
    job_types: list[str]
    wait_seconds: float
    unserved_seconds: float


class NewDeadLetters(NamedTuple):
    """The dead letters of one error and job type. A job that snoozed or was interrupted too often has no error."""

    fingerprint: int | None
    job_type: str
    error_class: str | None
    jobs: int
    last_job_id: int
    last_failed_at: datetime


class LongJob(NamedTuple):
    id: int
    job_type: str
    queue: str
    started_at: datetime


class FailingGroup(NamedTuple):
    """An error group, its stored alert, and the number of its dead letters after ``since``."""

    fingerprint: int
    last_seen_at: datetime
    details: dict[str, Any] | None
    raised_at: datetime | None
    since: datetime
    jobs: int
    is_return: bool


class PersistentError(NamedTuple):
    """An error, the job that has failed with it for longest, and since when. There may be more than ``jobs``."""

    fingerprint: int
    job_id: int
    since: datetime
    jobs: int


class GroupSummary(NamedTuple):
    error_class: str
    jobs: int
    job_types: list[str]
    queues: list[str]
    first_job_id: int | None


class Retries(NamedTuple):
    """An error group, and the attempts of one of its jobs unless that has finished."""

    error_class: str
    message: str | None
    traceback: str | None
    job_types: list[str]
    queues: list[str]
    attempt: int | None
    max_attempts: int | None


class Failure(NamedTuple):
    finished_at: datetime
    reason: str | None
    error_class: str | None
    message: str | None
    traceback: str | None


def measure_worker_absence(gateway: Gateway) -> tuple[float | None, datetime]:
    """Return for how many seconds no worker has been live, or ``None`` if none is known, and the database's time."""
    seconds, now = gateway.fetch_one("measure_worker_absence", _LOST_AFTER)
    return seconds, now


def find_unserved_queues(gateway: Gateway | CallerGateway, served: Iterable[str] | None = None) -> list[UnservedQueue]:
    """Return the unpaused queues that have due jobs and no worker that takes them, ordered by name.

    A caller that has already read the workers passes the queues to leave out as ``served``.
    """
    names = list_served_queues(gateway) if served is None else served
    params = {**_LOST_AFTER, "served": array_of_texts(names), "bound": MAX_DUE_JOBS}
    return [UnservedQueue(*row) for row in gateway.fetch("find_unserved_queues", params)]


def count_new_dead_letters(gateway: Gateway | CallerGateway, bound: int = MAX_DEAD_LETTERS) -> list[NewDeadLetters]:
    """Count the new dead letters of unmuted errors among the ``bound`` highest IDs. Most jobs first."""
    params = {"seconds": NEW_FOR.total_seconds(), "bound": bound}
    return [NewDeadLetters(*row) for row in gateway.fetch("count_new_dead_letters", params)]


def find_failing_groups(gateway: Gateway, batch: int) -> list[FailingGroup]:
    params = {
        "kind": AlertKind.DEAD_LETTERS.value,
        "seconds": NEW_FOR.total_seconds(),
        "repeat_seconds": REPEAT_AFTER.total_seconds(),
        "batch": batch,
        "bound": MAX_DEAD_LETTERS,
    }
    return [FailingGroup(*row) for row in gateway.fetch("find_failing_groups", params)]


def find_persistent_errors(gateway: Gateway | CallerGateway, job_ids: Iterable[int] = ()) -> list[PersistentError]:
    """Return the unmuted errors that an unfinished job keeps failing with. The search always includes ``job_ids``."""
    times = {"seconds": FAILING_FOR.total_seconds(), "recent_seconds": NEW_FOR.total_seconds()}
    params = {"ids": array_of_integers(job_ids), **times, **_RETRY_LIMITS}
    return [PersistentError(*row) for row in gateway.fetch("find_persistent_errors", params)]


def find_unresolved_errors(gateway: Gateway, incidents: Mapping[int, Incident]) -> list[int]:
    """Return the fingerprints whose incident has left dead letters, or whose latest failure is still being retried."""
    if not incidents:
        return []
    params = {
        "fingerprints": array_of_integers(incidents),
        "since": array_of_datetimes(datetime.fromisoformat(each.alert.details["since"]) for each in incidents.values()),
        "alerted_at": array_of_datetimes(each.alerted_at for each in incidents.values()),
    }
    return [fingerprint for (fingerprint,) in gateway.fetch("find_unresolved_errors", params)]


def describe_retries(gateway: Gateway, fingerprint: int, job_id: int) -> Retries | None:
    """Return ``None`` if the group is muted or deleted."""
    rows = gateway.fetch("describe_retries", {"fingerprint": fingerprint, "id": job_id})
    return Retries(*rows[0]) if rows else None


def describe_error_group(gateway: Gateway, fingerprint: int, since: datetime) -> GroupSummary | None:
    """Return ``None`` if the group is muted or deleted."""
    rows = gateway.fetch("describe_error_group", {"fingerprint": fingerprint, "since": since})
    return GroupSummary(*rows[0]) if rows else None


def describe_dead_letter(gateway: Gateway, job_id: int) -> Failure | None:
    rows = gateway.fetch("describe_dead_letter", {"id": job_id})
    return Failure(*rows[0]) if rows else None


def find_long_jobs(gateway: Gateway | CallerGateway, timeout_seconds: int, duration: timedelta) -> list[LongJob]:
    """Return the jobs with this timeout whose current attempt has run for at least ``duration``."""
    params = {"timeout_seconds": timeout_seconds, "seconds": duration.total_seconds()}
    return [LongJob._make(row) for row in gateway.fetch("find_long_jobs", params)]


def find_interrupted_jobs(gateway: Gateway) -> list[tuple[str, int, int, datetime]]:
    """Return the job type, ID, interruptions and creation time of each type's newest job with many interruptions."""
    return gateway.fetch("find_interrupted_jobs", {"least": MANY_INTERRUPTIONS, "bound": MAX_DUE_JOBS})


def find_opened_breakers(gateway: Gateway) -> list[tuple[int, str, datetime, str | None]]:
    """Return the ID and name of each breaker, and when and why it opened."""
    return gateway.fetch("find_opened_breakers", {"seconds": _RECENT_SECONDS})


def is_breaker_open(gateway: Gateway, breaker_id: int) -> bool:
    return bool(gateway.fetch("find_open_breaker", {"id": breaker_id}))


def find_missed_schedules(gateway: Gateway) -> list[tuple[int, datetime, int | None]]:
    """Return each schedule's ID, its first missed run, and the number of missed runs unless it is still overdue."""
    params = {"seconds": _RECENT_SECONDS, "tolerance": TOLERANCE.total_seconds(), "batch": _MAX_SCHEDULES}
    return gateway.fetch("find_missed_schedules", params)


def describe_schedule(gateway: Gateway, schedule_id: int) -> tuple[str, str | None] | None:
    """Return the schedule's name and current error, or ``None`` if it was deleted."""
    return next(iter(gateway.fetch("describe_schedule", {"id": schedule_id})), None)


def list_queue_waits(gateway: Gateway, names: Iterable[str], max_age_seconds: float) -> list[tuple[int, str, float]]:
    """Return the ID, name and longest sampled wait of each of these queues that isn't paused."""
    return gateway.fetch("list_queue_waits", {"names": array_of_texts(names), "seconds": max_age_seconds})
