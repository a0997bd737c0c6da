"""List the live or finished jobs that match a filter, one page at a time.

Counts and orderings that no index covers are estimated from a fixed number of table pages.
"""

from dataclasses import replace
from typing import Any, cast

from django.db.models import QuerySet

from django_pgbroker.conf import current_database
from django_pgbroker.domain.errors import InvalidOption, UnknownJobType
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import read_fingerprint
from django_pgbroker.models import ArchivedJob, DeadLetter, Job, JobType
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.index_scan import without_sorting
from django_pgbroker.models.managers import ArchivedJobQuerySet, Left, in_group, of_type
from django_pgbroker.models.workers import AWAITS_RECOVERY
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.pages import Page, read_page
from django_pgbroker.operations.queries.job_conditions import build_condition, find_filter_ids
from django_pgbroker.operations.queries.lookups import find_id
from django_pgbroker.operations.workflows.group_lookup import resolve_group
from django_pgbroker.store.doctor import inspect_indexes

#: The number of characters of an error message that a list reads.
ERROR_START = 200

LARGE_COLUMNS = ("arguments", "headers", "result", "error_message", "progress")

_ERROR_FILTERS = ("error", "error_class", "finished_after", "finished_before")

#: The number of table pages that an estimate reads.
SAMPLED_PAGES = 200

#: A table is small if it has at most this many rows, and not so many pages that it must be mostly empty space.
SMALL_TABLE = {"rows": 20_000, "pages": 5_000}


def list_jobs(
    job_filter: JobFilter,
    *,
    is_finished: bool = False,
    before: int | None = None,
    limit: int = 100,
    using: str | None = None,
) -> Page:
    """Return one page of ``Job`` or ``ArchivedJob`` rows without their payloads, newest first.

    Archived jobs have the start of their error message as ``error_start``. A page scans a bounded number of rows, so it
    can be short even if more jobs match.

    Args:
        is_finished: Whether to list finished instead of live jobs if the filter has no states.
        before: The ``next_before`` of the previous page.

    Raises:
        InvalidOption: The filter mixes live and finished states, or has a condition for finished jobs only.
        GroupNotFound, UnknownQueue, UnknownJobType: The name does not exist in this database.
    """
    database = using or current_database()
    group, job_filter = job_filter.run_group, replace(job_filter, run_group=None)
    if job_filter.fingerprint is not None and not job_filter.states:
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
    jobs = all_jobs.with_names().prefetch_related("worker").annotate(read_at=Clock(), awaits_recovery=AWAITS_RECOVERY)
    states = job_filter.chosen_states
    if states:
        jobs = jobs.filter(state__in=states) if len(states) > 1 else jobs.filter(state=min(states))
    if group is not None:
        narrowed = _apply_filter(jobs, job_filter, database)
        return _read_members(all_jobs, narrowed, job_filter, (group, database), before, limit)
    # Running jobs are few and have their own index.
    is_indexed = states == {JobState.RUNNING} or job_filter == JobFilter()
    return read_page(
        all_jobs, _apply_filter(jobs, job_filter, database), before=before, limit=limit, is_indexed=is_indexed
    )


def _has_unindexed_condition(job_filter: JobFilter) -> bool:
    """Return whether the filter has a condition that no index covers."""
    return replace(job_filter, states=(), fingerprint=None) != JobFilter()


def _apply_filter(jobs: QuerySet[Any, Any], job_filter: JobFilter, database: str) -> QuerySet[Any, Any]:
    ids = find_filter_ids(job_filter, database)
    return jobs.filter(build_condition(job_filter, ids, database, is_live=jobs.model is Job))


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


def find_recently_finished(using: str, finished_below: int, dead_below: int, limit: int) -> list[int]:
    """Return the IDs below the given ones among the last few thousand jobs that finished."""
    params = {"pages": SAMPLED_PAGES, "finished_below": finished_below, "dead_below": dead_below, "bound": limit}
    return [job_id for (job_id,) in open_caller_gateway(using).fetch("find_recently_finished", params)]
