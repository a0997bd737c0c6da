"""List the live or finished jobs that match a filter, one page at a time.

Counts and orderings that no index covers are estimated from a fixed number of table pages.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, cast

from django.db.models import Model, Q, QuerySet

from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.domain.errors import InvalidOption, PgbrokerError, UnknownJobType, UnknownQueue
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import read_fingerprint
from django_pgbroker.models import ArchivedJob, DeadLetter, Job, JobType, Queue, Tenant
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.index_scan import without_sorting
from django_pgbroker.models.managers import ArchivedJobQuerySet, Left, in_group, of_type
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.pages import Page, read_page
from django_pgbroker.operations.queries.lookups import find_id
from django_pgbroker.operations.workflows.group_lookup import resolve_group
from django_pgbroker.store.doctor import inspect_indexes
from django_pgbroker.store.leases import find_overdue_jobs

#: The number of characters of an error message that a list reads.
ERROR_START = 200

LARGE_COLUMNS = ("arguments", "headers", "result", "error_message", "progress")

_ERROR_FILTERS = ("error", "error_class", "fingerprint", "finished_after", "finished_before")

#: For each filter by name: the attribute, the model, and the exception and noun for an unknown name.
_NAMES: tuple[tuple[str, type[Model], type[PgbrokerError], str], ...] = (
    ("queue", Queue, UnknownQueue, "queue"),
    ("job_type", JobType, UnknownJobType, "job type"),
    ("tenant", Tenant, InvalidOption, "tenant"),
)

#: The number of table pages that an estimate reads.
SAMPLED_PAGES = 200

#: A table is small if it has at most this many rows, and not so many pages that it must be mostly empty space.
SMALL_TABLE = {"rows": 20_000, "pages": 5_000}

MAX_OVERDUE = 1_000


def list_jobs(
    job_filter: JobFilter,
    *,
    is_finished: bool = False,
    before: int | None = None,
    limit: int = 100,
    group: int | str | None = None,
    using: str | None = None,
) -> Page:
    """Return one page of ``Job`` or ``ArchivedJob`` rows without their payloads, newest first.

    Archived jobs have the start of their error message as ``error_start``. A page scans a bounded number of rows, so it
    can be short even if more jobs match.

    Args:
        is_finished: Whether to list finished instead of live jobs if the filter has no states.
        before: The ``next_before`` of the previous page.
        group: The ID or name of a run group, to list only its members.

    Raises:
        InvalidOption: The filter mixes live and finished states, or has a condition for finished jobs only.
        GroupNotFound, UnknownQueue, UnknownJobType: The name does not exist in this database.
    """
    database = using or current_database()
    if job_filter.fingerprint is not None:
        job_filter = replace(job_filter, states=(JobState.DEAD.label,))
    states = job_filter.chosen_states
    finished = {state for state in states if state.is_finished}
    if finished and finished != states:
        raise InvalidOption("Finished and unfinished jobs cannot be listed together. Choose states of one kind.")
    if not (finished or (is_finished and not states)):
        return _list_live(job_filter, database, before, limit, group)
    all_jobs: QuerySet[Any, Any]
    if finished == {JobState.DEAD}:
        all_jobs = DeadLetter.objects.using(database)
    else:
        all_jobs = ArchivedJob.objects.using(database)
    jobs = all_jobs.select_related("queue", "job_type", "tenant")
    jobs = jobs.annotate(read_at=Clock(), error_start=Left("error_message", ERROR_START))
    jobs = jobs.defer(*LARGE_COLUMNS)
    if finished and finished != {JobState.DEAD}:
        jobs = jobs.filter(state__in=finished)
    is_indexed = finished <= {JobState.DEAD} and not _has_unindexed_condition(job_filter)
    narrowed = _apply_filter(jobs, job_filter, database)
    if group is not None:
        return _read_members(all_jobs, narrowed, job_filter, (group, database), before, limit)
    if job_filter.fingerprint is not None and is_indexed:
        with_error = cast("ArchivedJobQuerySet", jobs).with_fingerprint(read_fingerprint(job_filter.fingerprint))
        return read_page(
            all_jobs, with_error, before=before, limit=limit, is_indexed=True, order=("-fingerprint", "-pk")
        )
    if job_filter.job_type is not None and has_type_index(database):
        type_id = find_id(JobType, job_filter.job_type, UnknownJobType, "job type", database)
        others = replace(job_filter, job_type=None)
        with without_sorting(database):
            return read_page(
                of_type(all_jobs, type_id),
                of_type(_apply_filter(jobs, others, database), type_id),
                before=before,
                limit=limit,
                is_indexed=finished <= {JobState.DEAD} and replace(others, states=()) == JobFilter(),
                order=("-job_type_id", "-pk"),
            )
    return read_page(all_jobs, narrowed, before=before, limit=limit, is_indexed=is_indexed)


def _read_members(  # noqa: PLR0917
    all_jobs: QuerySet[Any, Any],
    jobs: QuerySet[Any, Any],
    job_filter: JobFilter,
    group_in_database: tuple[int | str, str],
    before: int | None,
    limit: int,
) -> Page:
    """List the members of a run group through its index, and apply the other conditions to those rows."""
    reference, database = group_in_database
    found = resolve_group(open_caller_gateway(database), reference, job_filter.tenant)
    return read_page(
        in_group(all_jobs, found.id),
        in_group(jobs, found.id),
        before=before,
        limit=limit,
        is_indexed=job_filter == JobFilter(),
        order=("-run_group_id", "-pk"),
    )


def check_applies_to_live(job_filter: JobFilter) -> None:
    for name in _ERROR_FILTERS:
        if getattr(job_filter, name) is not None:
            raise InvalidOption(f"{name} only applies to finished jobs. Choose a finished state, such as 'dead'.")


def _list_live(job_filter: JobFilter, database: str, before: int | None, limit: int, group: int | str | None) -> Page:
    check_applies_to_live(job_filter)
    all_jobs = Job.objects.using(database)
    jobs = all_jobs.with_names().prefetch_related("worker").annotate(read_at=Clock())
    states = job_filter.chosen_states
    if states:
        jobs = jobs.filter(state__in=states) if len(states) > 1 else jobs.filter(state=min(states))
    if group is not None:
        narrowed = _apply_filter(jobs, job_filter, database)
        return _read_members(all_jobs, narrowed, job_filter, (group, database), before, limit)
    # Running jobs are few and have their own index.
    is_indexed = states == {JobState.RUNNING} or not (states or _has_unindexed_condition(job_filter))
    return read_page(
        all_jobs, _apply_filter(jobs, job_filter, database), before=before, limit=limit, is_indexed=is_indexed
    )


def _has_unindexed_condition(job_filter: JobFilter) -> bool:
    """Return whether the filter has a condition that no index covers."""
    return replace(job_filter, states=(), fingerprint=None) != JobFilter()


def _apply_filter(jobs: QuerySet[Any, Any], job_filter: JobFilter, database: str) -> QuerySet[Any, Any]:
    return jobs.filter(build_condition(job_filter, find_filter_ids(job_filter, database)))


def find_filter_ids(job_filter: JobFilter, database: str) -> dict[str, Any]:
    """Return the IDs of the filter's queue, job type and tenant, by column."""
    return {
        f"{attribute}_id": find_id(model, name, error, noun, database)
        for attribute, model, error, noun in _NAMES
        if (name := getattr(job_filter, attribute)) is not None
    }


def build_condition(job_filter: JobFilter, ids: Mapping[str, int]) -> Q:
    """``ids`` is the result of ``find_filter_ids()``."""
    condition = Q(**ids)
    if (error_class := job_filter.error_class) is not None:
        condition &= Q(error_class=error_class) | Q(error_class__endswith=f".{error_class}")
    lookups = {
        "created_at__gte": job_filter.created_after,
        "created_at__lt": job_filter.created_before,
        "finished_at__gte": job_filter.finished_after,
        "finished_at__lt": job_filter.finished_before,
        "error_message__icontains": job_filter.error,
        "fingerprint": None if job_filter.fingerprint is None else read_fingerprint(job_filter.fingerprint),
    }
    return condition & Q(**{name: value for name, value in lookups.items() if value is not None})


def estimate_job_counts(using: str) -> dict[int, int]:
    """Return the approximate number of jobs by state. Rare states can be missing."""
    return dict(open_caller_gateway(using).fetch("estimate_job_counts", {"pages": SAMPLED_PAGES}))


def job_exists(job_id: int, using: str) -> bool:
    return any(model.objects.using(using).filter(pk=job_id).exists() for model in (Job, ArchivedJob))


def find_small_tables(using: str) -> frozenset[str]:
    """Return the tables, among ``live``, ``finished`` and ``dead``, that are cheap to read in full."""
    return frozenset(name for (name,) in open_caller_gateway(using).fetch("find_small_job_tables", SMALL_TABLE))


def has_type_index(using: str) -> bool:
    """Return whether the archive's index by job type is built. Without it, ``of_type()`` reads the whole archive."""
    return any(
        each.name == "archived_job_type" and each.is_valid for each in inspect_indexes(open_caller_gateway(using))
    )


def list_overdue_ids(using: str) -> list[int]:
    """Return the IDs of up to ``MAX_OVERDUE`` running jobs that their worker should have stopped long ago."""
    jobs = find_overdue_jobs(open_caller_gateway(using), MAX_OVERDUE, get_settings().overdue_margin_seconds)
    return [job.id for job in jobs]


def find_recently_finished(using: str, finished_below: int, dead_below: int, limit: int) -> list[int]:
    """Return the IDs below the given ones among the last few thousand jobs that finished."""
    params = {"pages": SAMPLED_PAGES, "finished_below": finished_below, "dead_below": dead_below, "bound": limit}
    return [job_id for (job_id,) in open_caller_gateway(using).fetch("find_recently_finished", params)]
