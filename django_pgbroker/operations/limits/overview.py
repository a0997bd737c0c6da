"""Read limits with their usage, and the limits that a job is waiting for."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from django_pgbroker.conf import current_database
from django_pgbroker.domain.credentials import is_credential_name
from django_pgbroker.domain.errors import UnknownLimit, show_value
from django_pgbroker.domain.limits.declared import LimitValue
from django_pgbroker.domain.limits.rules import LimitKind, LimitScope
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.redaction import REDACTED
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.models import Job, Limit, LimitJobType
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.limits.actions import check_limit_name
from django_pgbroker.store.limits.usage import (
    MAX_KEYS,
    MAX_PARKED,
    JobKeyRow,
    UsageRow,
    find_job_limits,
    find_limit_usage,
)

#: The number of keys on the page of a limit.
SHOWN_KEYS = 50

_KEY_REASONS = (ParkedReason.LIMIT, ParkedReason.RATE, ParkedReason.SEQUENCE)


class Count(NamedTuple):
    """A count that is a lower bound unless it is exact."""

    number: int
    is_exact: bool = True

    @classmethod
    def up_to(cls, maximum: int, number: int) -> "Count":
        return cls(min(number, maximum), number <= maximum)


class KeyUsage(NamedTuple):
    """The usage of one key. A concurrency limit has ``running`` and a rate limit has ``tokens``."""

    key: str
    tenant: str | None
    running: int | None
    tokens: float | None
    parked: Count
    #: The time until a pause after a ``Retry-After`` ends.
    paused_seconds: float | None = None


@dataclass(frozen=True)
class LimitOverview:
    """A ``Limit`` row with its usage. ``keys`` has the busiest key first."""

    limit: Any
    keys: Sequence[KeyUsage] = ()
    key_count: Count = Count(0)  # noqa: RUF009 (immutable)
    parked: Count = Count(0)  # noqa: RUF009

    @property
    def kind(self) -> LimitKind:
        return LimitKind(self.limit.kind)

    @property
    def scope(self) -> LimitScope:
        return LimitScope(self.limit.scope)


@dataclass(frozen=True)
class LimitWait:
    """A limit or a sequence that a job is waiting for.

    Attributes:
        limit: The ``Limit`` row, or ``None`` for a sequence.
        usage: The job's key. ``parked`` counts only the jobs ahead of this job.
        is_full: ``False`` if the job is still parked although it could start now.
        next_token_seconds: The time until a rate limit has enough tokens for a job like this one.
        earlier_job: The job in the sequence that has to finish first.
    """

    limit: Any
    usage: KeyUsage
    is_full: bool
    next_token_seconds: float | None = None
    earlier_job: Any = None


def read_usage(limits: Iterable[Any], shown: int = 1, using: str | None = None) -> list[LimitOverview]:
    """Return ``Limit`` rows with their ``shown`` busiest keys."""
    by_id = {limit.pk: limit for limit in limits}
    if not by_id:
        return []
    rows: dict[int, list[UsageRow]] = defaultdict(list)
    database = using or current_database()
    for row in _hide_keys(find_limit_usage(open_caller_gateway(database), by_id, shown), database):
        rows[row.limit_id].append(row)
    return [_overview(limit, rows[pk]) for pk, limit in by_id.items()]


def list_limits(using: str) -> list[LimitOverview]:
    """Return all limits, each with its busiest key."""
    return read_usage(Limit.objects.using(using), using=using)


def find_limit(name: str, using: str) -> list[LimitOverview]:
    """Return the limits that have this name, one for each kind, or raise ``UnknownLimit``."""
    check_limit_name(name)
    limits = Limit.objects.using(using)
    if found := read_usage(limits.filter(name=name), SHOWN_KEYS, using):
        return found
    hint = suggest(name, set(limits.values_list("name", flat=True)))
    raise UnknownLimit(f"Unknown limit {show_value(name)}. {hint or 'Run `manage.py pgbroker_limits list`.'}")


def read_job_types(limit: Any) -> list[Any]:
    """Return the job types that a ``Limit`` row applies to."""
    links = LimitJobType.objects.using(limit._state.db).filter(limit_id=limit.pk)
    return [link.job_type for link in links.select_related("job_type").order_by("job_type__name")]


def read_limit_waits(job: Any, using: str) -> tuple[LimitWait, ...]:
    """Return the limits and sequences that have no room for a pending or parked job, and the one it is parked on."""
    if job.state != JobState.PENDING and not is_parked_on_key(job):
        return ()
    rows = _hide_keys(find_job_limits(open_caller_gateway(using), job.pk), using)
    limits = Limit.objects.using(using).in_bulk([row.limit_id for row in rows if row.limit_id])
    waits = []
    for row in sorted(rows, key=lambda row: not row.is_parked_on):
        if row.limit_id is None:
            earlier = Job.objects.using(using).filter(pk=row.earlier_job_id).first() if row.earlier_job_id else None
            wait = LimitWait(None, _key_usage(None, row, row.ahead), earlier is not None, earlier_job=earlier)
        elif row.limit_id in limits:
            wait = _limit_wait(limits[row.limit_id], row)
        else:
            continue
        if wait.is_full or row.is_parked_on:
            waits.append(wait)
    return tuple(waits)


def is_parked_on_key(job: Any) -> bool:
    """Return whether a limit or a sequence has parked the job."""
    return bool(job.state == JobState.PARKED and job.parked_reason in _KEY_REASONS)


def _hide_keys[R: (UsageRow, JobKeyRow)](rows: Sequence[R], database: str) -> Sequence[R]:
    """Hide the keys that are made from a credential, such as ``{api_key}``."""
    if not (ids := {row.limit_id for row in rows if row.key and row.limit_id}):
        return rows
    links = LimitJobType.objects.using(database).filter(limit_id__in=ids).values_list("limit_id", "key_arguments")
    hidden = {limit_id for limit_id, names in links if any(map(is_credential_name, names))}
    return [row._replace(key=REDACTED) if row.limit_id in hidden else row for row in rows]


def _overview(limit: Any, rows: list[UsageRow]) -> LimitOverview:
    if not rows:
        return LimitOverview(limit)
    rows = sorted(rows, key=lambda row: (not row.paused_seconds, -row.parked, row.room, row.tenant or "", row.key))
    keys = [_key_usage(limit.value, row, row.parked) for row in rows]
    parked = Count(rows[0].all_parked)
    if not rows[0].is_exact:
        parked = Count(max(sum(key.parked.number for key in keys), rows[0].all_parked - len(keys)), is_exact=False)
    return LimitOverview(limit, keys, Count.up_to(MAX_KEYS, rows[0].all_keys), parked)


def _key_usage(value: LimitValue | None, row: UsageRow | JobKeyRow, parked: int) -> KeyUsage:
    running: int | None = row.running
    tokens = None
    if value is not None and value.burst is not None:
        # A bucket holds slightly more than its burst, and a job that costs more than the burst leaves a debt.
        running, tokens = None, value.burst if row.room is None else min(max(row.room, 0.0), value.burst)
    return KeyUsage(row.key, row.tenant, running, tokens, Count.up_to(MAX_PARKED, parked), row.paused_seconds)


def _limit_wait(limit: Any, row: JobKeyRow) -> LimitWait:
    usage = _key_usage(limit.value, row, row.ahead)
    if row.room is None:
        return LimitWait(limit, usage, is_full=limit.maximum == 0)
    missing = row.needed - row.room
    seconds = missing / row.tokens_per_second if row.tokens_per_second and missing > 0 else None
    return LimitWait(limit, usage, missing > 0, seconds)
