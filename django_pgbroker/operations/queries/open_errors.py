"""Find the error groups that need attention: those with dead letters, and those whose jobs are being retried."""

from datetime import datetime
from typing import Any, NamedTuple

from django.db.models import Field, OuterRef, QuerySet, Subquery, Value
from django.db.models.lookups import IsNull

from django_pgbroker.domain.alerts.rules import NEW_FOR
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, ErrorGroupMember
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.managers import Left
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.queries.queue_status import Depth
from django_pgbroker.store.failures.error_groups import count_failing_jobs
from django_pgbroker.tenancy import is_limited

#: The number of most recent errors that are checked for new dead letters, and that are ranked by their dead letters.
_RECENT_ERRORS = 100
_RANKED_ERRORS = 1_000

#: Above this number, an error's dead letters are not counted, and its stored count is shown.
_COUNTED_DEAD_LETTERS = 1_000

_COLUMNS = (
    "pk", "error_class", "start", "job_types", "first_seen_at", "last_seen_at", "read_at", "seen_count", "dead_count",
    "has_dead",
)  # fmt: skip


class OpenError(NamedTuple):
    """An error group, with its failed attempts, its dead letters and the jobs that are being retried after it."""

    fingerprint: int
    error_class: str
    message_start: str | None
    job_types: list[str]
    first_seen_at: datetime
    last_seen_at: datetime
    read_at: datetime
    failures: int
    dead_letters: int
    retrying: Depth

    @property
    def is_new(self) -> bool:
        return self.read_at - self.first_seen_at < NEW_FOR


def list_open_errors(groups: QuerySet[Any, Any], limit: int) -> list[OpenError]:
    """Return the open errors among the unmuted ``groups``, with the most dead letters and then the most retries first.

    The result has the ``limit`` largest of those with dead letters. An error without any is open while a job is being
    retried after it. This looks at the jobs themselves, because a group's counts lag behind a redrive, and need a
    running worker.
    """
    if groups.query.is_empty():
        return []
    members = ErrorGroupMember.objects.filter(fingerprint=OuterRef("pk")).values("job_type__name")
    job_types: Any = Subquery(members.order_by("job_type__name").distinct(), Field(), template="ARRAY(%(subquery)s)")
    newest = groups.filter(muted_at=None).order_by("-last_seen_at", "-pk")
    rows = newest.annotate(read_at=Clock(), start=Left("message", 200), job_types=job_types)
    if is_limited():  # These users see only the groups in which they have dead letters.
        found = list(rows.annotate(has_dead=Value(True)).values_list(*_COLUMNS, named=True)[:_RECENT_ERRORS])
        errors = [_to_error(each, Depth(0, is_exact=False)) for each in found]
    else:
        # Without statistics, the planner would expect few rows and sort them all. ">=" and a limit that it can't
        # evaluate prevent that.
        dead = ArchivedJob.objects.filter(state__gte=JobState.DEAD).with_fingerprint(OuterRef("pk"))
        dead = dead.order_by("-fingerprint", "-pk")
        template = "(SELECT count(*) FROM (%(subquery)s LIMIT (SELECT %(limit)s)) AS dead)"
        count = Subquery(dead.values("pk"), template=template, limit=_COUNTED_DEAD_LETTERS)
        rows = rows.annotate(has_dead=_has_row(dead), counted_dead=count)
        ranked = newest.filter(dead_count__gt=0).values("pk")[:_RANKED_ERRORS]
        with_dead = rows.filter(pk__in=ranked, has_dead=True).order_by("-dead_count", "-pk")
        found = list(with_dead.values_list(*_COLUMNS, "counted_dead", named=True)[:limit])
        others = rows.exclude(pk__in=[each.pk for each in found]).values_list(*_COLUMNS, named=True)
        recent = list(others.filter(last_seen_at__gt=Clock() - NEW_FOR)[:_RECENT_ERRORS])
        retrying, _, is_exact = count_failing_jobs(open_caller_gateway(rows.db))
        if older := retrying.keys() - {each.pk for each in (*found, *recent)}:
            recent += others.filter(pk__in=older)[:_RECENT_ERRORS]
        found += [each for each in recent if each.has_dead or retrying[each.pk]]
        errors = [_to_error(each, Depth(retrying[each.pk], is_exact)) for each in found]
    return sorted(errors, key=lambda each: (-each.dead_letters, -each.retrying.jobs, -each.failures, each.fingerprint))


def _has_row(rows: QuerySet[Any, Any]) -> IsNull:
    """PostgreSQL could run ``EXISTS`` over the whole table."""
    return IsNull(Subquery(rows.values("pk")[:1]), False)


def _to_error(row: Any, retrying: Depth) -> OpenError:
    """Prefer the counted number to the stored one. Limited staff have none, as they would read other tenants' rows."""
    counted: int = getattr(row, "counted_dead", 0)
    dead_letters = counted if 0 < counted < _COUNTED_DEAD_LETTERS else max(int(row.dead_count), counted, 1)
    return OpenError._make((*row[:8], dead_letters if row.has_dead else 0, retrying))
