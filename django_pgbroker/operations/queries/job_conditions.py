"""Turn a ``JobFilter`` into a condition on live or archived jobs. Lists and bulk actions share it, so they agree."""

from collections.abc import Callable, Mapping
from typing import Any

from django.db.models import F, Model, Q, Subquery
from django.db.models.lookups import Exact

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import InvalidOption, PgbrokerError, UnknownJobType, UnknownQueue
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.validation import read_fingerprint
from django_pgbroker.models import JobType, Queue, Tenant
from django_pgbroker.models.index_scan import has_id
from django_pgbroker.models.jobs import PREFETCHED
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.queries.job_search import NEVER, attempts, has_row, last_error
from django_pgbroker.operations.queries.lookups import find_id
from django_pgbroker.operations.workflows.group_lookup import resolve_group
from django_pgbroker.store.leases import find_overdue_jobs

#: For each filter by name: the attribute, the model, and the exception and noun for an unknown name.
_NAMES: tuple[tuple[str, type[Model], type[PgbrokerError], str], ...] = (
    ("queue", Queue, UnknownQueue, "queue"),
    ("job_type", JobType, UnknownJobType, "job type"),
    ("tenant", Tenant, InvalidOption, "tenant"),
)

MAX_OVERDUE = 1_000


def find_filter_ids(job_filter: JobFilter, database: str) -> dict[str, Any]:
    """Return the IDs of the filter's queue, job type, tenant and run group, by column. An unknown name is an error."""
    ids = {
        f"{attribute}_id": find_id(model, name, error, noun, database)
        for attribute, model, error, noun in _NAMES
        if (name := getattr(job_filter, attribute)) is not None
    }
    if job_filter.run_group is not None:
        ids["run_group_id"] = resolve_group(open_caller_gateway(database), job_filter.run_group, job_filter.tenant).id
    return ids


def select_filter_ids(job_filter: JobFilter) -> dict[str, Any]:
    """Like ``find_filter_ids()``, with subqueries, so an unknown name matches nothing. The run group must be an ID."""
    ids: dict[str, Any] = {
        f"{attribute}_id": Subquery(model._default_manager.using(None).filter(name=name).values("pk")[:1])
        for attribute, model, _error, _noun in _NAMES
        if (name := getattr(job_filter, attribute)) is not None
    }
    return ids if job_filter.run_group is None else ids | {"run_group_id": job_filter.run_group}


def build_condition(
    job_filter: JobFilter, ids: Mapping[str, Any], database: str, *, is_live: bool, can_view_executions: bool = True
) -> Q:
    """Return all conditions apart from the states and the search. ``ids`` comes from one of the functions above."""
    lookups = {
        "created_at__gte": job_filter.created_after,
        "created_at__lt": job_filter.created_before,
        "finished_at__gte": job_filter.finished_after,
        "finished_at__lt": job_filter.finished_before,
        "error_message__icontains": job_filter.error,
    }
    condition = Q(**ids, **{name: value for name, value in lookups.items() if value is not None})
    if (error_class := job_filter.error_class) is not None:
        condition &= Q(error_class=error_class) | Q(error_class__endswith=f".{error_class}")
    if job_filter.fingerprint is not None:
        fingerprint = read_fingerprint(job_filter.fingerprint)
        condition &= has_error(fingerprint, is_live=is_live, can_view_executions=can_view_executions)
    if job_filter.worker is not None:
        condition &= has_worker(job_filter.worker, is_live=is_live, can_view_executions=can_view_executions)
    flags: tuple[tuple[bool | None, Callable[[], Q]], ...] = (
        (job_filter.tried, lambda: Q(attempt__gt=0)),
        (job_filter.prefetched, lambda: PREFETCHED if is_live else NEVER),
        (job_filter.overdue, lambda: Q(has_id(list_overdue_ids(database)))),
    )
    return condition & Q(*(make() if wanted else ~make() for wanted, make in flags if wanted is not None))


def has_error(fingerprint: int, *, is_live: bool, can_view_executions: bool) -> Q:
    """Match live jobs whose last failed attempt had this error, or finished jobs that ended with it."""
    if not is_live:
        return Q(fingerprint=fingerprint)
    return Q(Exact(last_error(F("fingerprint")), fingerprint)) if can_view_executions else NEVER


def has_worker(worker_id: int, *, is_live: bool, can_view_executions: bool) -> Q:
    """Match live jobs that a worker has claimed, or finished jobs that it attempted."""
    if is_live:
        return Q(worker_id=worker_id)
    return has_row(attempts().filter(worker_id=worker_id)) if can_view_executions else NEVER


def list_overdue_ids(using: str) -> list[int]:
    """Return the IDs of up to ``MAX_OVERDUE`` running jobs that their worker should have stopped long ago."""
    jobs = find_overdue_jobs(open_caller_gateway(using), MAX_OVERDUE, get_settings().overdue_margin_seconds)
    return [job.id for job in jobs]
