"""List the live or finished jobs that match a filter, one page at a time.

Counts and orderings that no index covers are estimated from a fixed number of table pages.
"""

from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from itertools import islice
from typing import Any, cast

from django.db import DataError
from django.db.models import Case, F, IntegerField, Model, Q, QuerySet, When

from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.domain.errors import InvalidOption, PgbrokerError, UnknownJobType, UnknownQueue, show_value
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.job_search import MAX_SEARCH_LENGTH, MAX_TERMS, SEARCH_DAYS, parse_search
from django_pgbroker.domain.states import FINISHED_STATES, LIVE_STATES, JobState
from django_pgbroker.domain.validation import read_fingerprint
from django_pgbroker.models import ArchivedJob, DeadLetter, Job, JobType, Queue, Tenant
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.index_scan import NO_MATCH, IndexScan, has_id, run_scans, without_sorting
from django_pgbroker.models.managers import ArchivedJobQuerySet, Left, in_group, in_tenant, of_type
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.pages import Page, read_page
from django_pgbroker.operations.queries.job_search import (
    JobSearch,
    arguments_size,
    is_untranslatable,
    last_error,
    scan_tag,
)
from django_pgbroker.operations.queries.lookups import find_id, find_tenant, read_clock
from django_pgbroker.operations.workflows.group_lookup import resolve_group
from django_pgbroker.store.doctor import inspect_indexes
from django_pgbroker.store.leases import find_overdue_jobs

#: The number of characters of an error message that a list reads.
_ERROR_START = 200

_LARGE_COLUMNS = ("arguments", "headers", "result", "error_message", "progress")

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

#: The rows that one query of a search checks. A long query would keep vacuum from cleaning up after the workers.
SEARCH_BATCH = 10_000
SEARCH_TAGS = 1_000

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
    jobs = jobs.annotate(read_at=Clock(), error_start=Left("error_message", _ERROR_START))
    jobs = jobs.defer(*_LARGE_COLUMNS)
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


def search_jobs(
    text: str,
    job_filter: JobFilter,
    *,
    is_finished: bool = False,
    before: int | None = None,
    limit: int = 100,
    group: int | str | None = None,
    using: str | None = None,
) -> Page:
    """Like ``list_jobs()``, for the live and finished jobs that match a search. Live jobs have their last error.

    It reads in batches until the page is full or no jobs are left, so only the last page is short.

    Raises:
        InvalidOption: The search is empty or too long, or the filter has live states and a condition on finishing.
    """
    database, search = using or current_database(), read_search(text)
    if job_filter.fingerprint is not None:
        job_filter = replace(job_filter, states=(JobState.DEAD.label,))
    is_finished = is_finished or job_filter.is_about_the_end
    states = job_filter.chosen_states or (FINISHED_STATES if is_finished else frozenset(JobState))
    if states & LIVE_STATES:
        _check_applies_to_live(job_filter)
    group_id = None if group is None else resolve_group(open_caller_gateway(database), group, job_filter.tenant).id
    scanner = _SearchScanner(job_filter, states, group_id, database)
    if search.by_id and scanner.find(search.by_id, None, 1):
        search = search.by_id
    try:
        ids = scanner.find(search, before, limit + 1)
    except DataError as error:
        if not is_untranslatable(error):
            raise
        ids = []
    return Page(_load_jobs(ids[:limit], database), ids[limit - 1] if len(ids) > limit else None)


def read_search(text: str) -> JobSearch:
    """Parse a search, or raise ``InvalidOption``."""
    terms = parse_search(text.strip()) if len(text) <= MAX_SEARCH_LENGTH else []
    if not 0 < len(terms) <= MAX_TERMS:
        raise InvalidOption(
            f"A search must have 1 to {MAX_TERMS} words and at most {MAX_SEARCH_LENGTH:,} characters, got "
            f"{show_value(text)}. Put a phrase in quotes."
        )
    if any(char == "\x00" or "\ud800" <= char <= "\udfff" for char in text):
        raise InvalidOption(f"A search cannot contain NUL characters or invalid Unicode, got {show_value(text)}.")
    return JobSearch(terms, can_view_executions=True)


def has_default_period(search: JobSearch, job_filter: JobFilter) -> bool:
    """Return whether the search covers only the last ``SEARCH_DAYS`` of finished jobs, apart from tagged ones."""
    times = (job_filter.created_after, job_filter.created_before, job_filter.finished_after, job_filter.finished_before)
    return not (search.indexed_term or any(times))


class _SearchScanner:
    """Finds the IDs of matching jobs by scanning each table, and the index of tags, in ID order."""

    def __init__(self, job_filter: JobFilter, states: frozenset[JobState], group_id: int | None, database: str) -> None:
        self._filter, self._group_id, self._database = job_filter, group_id, database
        self._condition = _build_condition(job_filter, database) & Q(state__in=states)
        if group_id is not None:
            self._condition &= Q(run_group_id=group_id)
        self._tenant_id = job_filter.tenant and find_tenant(job_filter.tenant, database)
        live, archive = Job.objects.using(database), ArchivedJob.objects.using(database)
        # Live jobs come first, so that a job that finishes during the search is still found.
        tables = [
            (live.filter(state=JobState.RUNNING) if states & LIVE_STATES == {JobState.RUNNING} else live, LIVE_STATES),
            (archive.exclude(state=JobState.DEAD), FINISHED_STATES - {JobState.DEAD}),
            (archive.filter(state=JobState.DEAD), {JobState.DEAD}),
        ]
        self._tables: list[QuerySet[Any, Any]] = [rows for rows, own_states in tables if states & own_states]

    def find(self, search: JobSearch, before: int | None, count: int) -> list[int]:
        """Return the highest ``count`` IDs below ``before``."""
        ids: list[int] = []
        for scan in self._list_scans(search):
            floor = ids[-1] if len(ids) == count else 0
            found = islice(_walk(replace(scan, start=[before] if before else []), floor), count)
            ids = sorted({*ids, *found}, reverse=True)[:count]
        return ids

    def _list_scans(self, search: JobSearch) -> Iterator[IndexScan]:
        term = search.indexed_term
        for tag in search.indexed_tags:
            yield scan_tag(tag, [(rows, self._label(search, rows, [])) for rows in self._tables], SEARCH_TAGS)
        if term and term.field == "tag":
            return
        since = self._filter.finished_after or self._filter.created_after
        if has_default_period(search, self._filter):
            since = read_clock(self._database) - timedelta(days=SEARCH_DAYS)
        for table in self._tables:
            is_live, rows, pinned = table.model is Job, table, []
            if term:
                rows = rows.filter(pk=term.job_id or 0)
            elif self._group_id is not None:
                rows, pinned = in_group(rows, self._group_id), ["run_group_id"]
            elif self._tenant_id and self._tenant_id > 1 and not is_live:
                rows, pinned = in_tenant(rows, self._tenant_id), ["tenant_id"]
            if since and not is_live:
                rows = rows.filter(finished_at__gte=since)  # This skips older partitions.
            label = self._label(search, rows, search.indexed_tags)
            yield IndexScan(rows=rows, label=label, limit=SEARCH_BATCH, pinned=pinned, size=arguments_size(is_live))

    def _label(self, search: JobSearch, rows: QuerySet[Any, Any], without_tags: list[str]) -> Case:
        condition = self._condition & search.condition(rows.model is Job, without_tags)
        return Case(When(condition, then=F("state")), default=NO_MATCH, output_field=IntegerField())


def _walk(scan: IndexScan, floor: int) -> Iterator[int]:
    """Yield the IDs of the matching rows, highest first, until the scan ends or passes ``floor``."""
    while True:
        [result] = run_scans({"jobs": scan}).values()
        yield from sorted(result.labels, reverse=True)
        if result.is_complete or result.last_key[0] <= floor:
            return
        scan = replace(scan, start=result.last_key)


def _load_jobs(ids: list[int], database: str) -> tuple[Any, ...]:
    start = Left("error_message", _ERROR_START)
    live = Job.objects.using(database).prefetch_related("worker")
    live = live.annotate(error_class=last_error(F("error_class")), error_start=last_error(start))
    finished = ArchivedJob.objects.using(database).annotate(error_start=start).defer(*_LARGE_COLUMNS)
    jobs = {
        job.pk: job
        for rows in (live, finished)
        for job in rows.select_related("queue", "job_type", "tenant").annotate(read_at=Clock()).filter(has_id(ids))
    }
    return tuple(jobs[pk] for pk in ids if pk in jobs)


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


def _check_applies_to_live(job_filter: JobFilter) -> None:
    for name in _ERROR_FILTERS:
        if getattr(job_filter, name) is not None:
            raise InvalidOption(f"{name} only applies to finished jobs. Choose a finished state, such as 'dead'.")


def _list_live(job_filter: JobFilter, database: str, before: int | None, limit: int, group: int | str | None) -> Page:
    _check_applies_to_live(job_filter)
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
    return jobs.filter(_build_condition(job_filter, database))


def _build_condition(job_filter: JobFilter, database: str) -> Q:
    condition = Q()
    for attribute, model, error, noun in _NAMES:
        name = getattr(job_filter, attribute)
        if name is not None:
            condition &= Q(**{f"{attribute}_id": find_id(model, name, error, noun, database)})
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
