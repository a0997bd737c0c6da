"""Find jobs in every state by a search and filters, for the admin and ``pgbroker_jobs``. Each query is bounded.

``JobFinder.find()`` runs one batch, which checks a limited number of rows per index. Each state is scanned along its
own index, so a few old jobs are found behind a million newer ones in another state. The next batch continues the scans
that didn't reach the end. ``JobFinder.find_newest()`` instead goes on until it has enough jobs, in ID order.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import cached_property
from itertools import islice
from typing import Any, NamedTuple

from django.db import DataError
from django.db.models import Case, F, IntegerField, Q, Value, When

from django_pgbroker.conf import current_database
from django_pgbroker.domain.job_filter import JobFilter, check_search
from django_pgbroker.domain.job_search import SEARCH_DAYS, parse_search
from django_pgbroker.domain.states import FINISHED_STATES, LIVE_STATES, JobState
from django_pgbroker.domain.validation import read_fingerprint
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.models.clock import Clock, ago
from django_pgbroker.models.index_scan import NO_MATCH, IndexScan, ScanResult, has_id, run_scans
from django_pgbroker.models.jobs import PREFETCHED
from django_pgbroker.models.managers import IndexPrefix, Left, in_group, in_tenant, of_type
from django_pgbroker.operations.pages import Page
from django_pgbroker.operations.queries.job_conditions import build_condition, find_filter_ids
from django_pgbroker.operations.queries.job_list import (
    ERROR_START,
    LARGE_COLUMNS,
    check_applies_to_live,
    find_recently_finished,
    has_type_index,
)
from django_pgbroker.operations.queries.job_search import (
    JobSearch,
    Rows,
    arguments_size,
    is_untranslatable,
    last_error,
    scan_tag,
)
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.tenancy import all_tenants, is_limited

#: The list treats prefetched jobs as a state of their own.
PREFETCHED_STATE = 100
CLAIMED = frozenset({JobState.RUNNING, PREFETCHED_STATE})
TABLE_STATES: dict[str, frozenset[int]] = {
    "live": LIVE_STATES | CLAIMED,
    "finished": FINISHED_STATES - {JobState.DEAD},
    "dead": frozenset({JobState.DEAD}),
}

#: The rows that a batch checks per index. "lookup" is for scans that probe every partition for each row.
#: A tenant with fewer waiting jobs than "tenant" has them read at once, instead of state by state among all tenants'.
#: "small" is for a small table. It is more than such a table should hold, because its size is an estimate.
SCAN_ROWS = {
    "live": 2_000,
    "state": 1_000,
    "listed": 5_000,
    "finished": 10_000,
    "dead": 2_000,
    "lookup": 500,
    "tenant": 30_000,
    "small": 50_000,
}

#: The rows that one query of ``find_newest()`` checks. A long query would hold back vacuum.
SEARCH_BATCH = 10_000
SEARCH_TAGS = 1_000

_STATE_INDEXES = {
    JobState.PENDING: ("queue_id", "claim_order", "id"),
    JobState.SCHEDULED: ("queue_id", "available_at", "id"),
    JobState.RUNNING: ("id",),
    JobState.BLOCKED: ("id",),
    JobState.PARKED: ("parked_on", "claim_order", "id"),
}
_RUNNING_INDEX = {JobState.RUNNING: _STATE_INDEXES[JobState.RUNNING]}


@dataclass(frozen=True, kw_only=True)
class Criteria:
    """The filters that a job must match.

    Attributes:
        condition: Returns all of the filters for a key of ``TABLE_STATES``. The other attributes repeat those that
            help to choose an index.
        has_period: Whether the filters choose a period. Otherwise an unindexed search covers ``SEARCH_DAYS`` of the
            table ``finished``. Dead letters await a decision, so they are found at any age.
        finished_after: Lets ``find_newest()`` skip older partitions.
    """

    condition: Callable[[str], Q]
    queue_id: int | None = None
    job_type_id: int | None = None
    tenant_id: int | None = None
    run_group_id: int | None = None
    fingerprint: int | None = None
    has_worker: bool = False
    has_period: bool = False
    finished_after: datetime | None = None


class Cursor(NamedTuple):
    """Where a batch starts."""

    #: The start of each scan. After the first batch, other scans have reached their end.
    starts: dict[str, list[Any]]
    #: The first batch found all live jobs from this ID up.
    live_below: int | None = None
    #: A factor for the number of rows to check.
    scale: int = 1
    is_first: bool = False


FIRST = Cursor({}, is_first=True)


class _Source(NamedTuple):
    scan: IndexScan
    states: frozenset[int]
    #: A shortcut overlaps the scans of its states. It runs in the first batch only, and replaces them if it completes.
    is_shortcut: bool = False


@dataclass
class Batch:
    #: Repeats this batch for its other pages, however many jobs arrive in the meantime.
    cursor: Cursor = FIRST
    #: The state of each matching job, by ID.
    jobs: dict[int, int] = field(default_factory=dict)
    #: The states that may have more matches.
    incomplete: set[int] = field(default_factory=set)
    #: The scans of the listed states that didn't reach the end.
    unfinished: dict[str, ScanResult] = field(default_factory=dict)
    live_below: int | None = None

    def next_cursor(self, scale: int) -> Cursor:
        return Cursor({name: result.last_key for name, result in self.unfinished.items()}, self.live_below, scale)


def rows_of(table: str, rows: Rows) -> Rows:
    """Narrow the rows of a model to one of ``TABLE_STATES``."""
    if table == "live":
        return rows
    # Both conditions allow partition pruning. With a list of states, the planner may sort the whole table.
    return rows.filter(state=JobState.DEAD) if table == "dead" else rows.exclude(state=JobState.DEAD)


def _walk(scan: IndexScan, floor: int) -> Iterator[tuple[int, int]]:
    """Yield the ID and state of the matching rows, until the scan ends or passes the ID ``floor``."""
    while True:
        [result] = run_scans({"jobs": scan}).values()
        yield from sorted(result.labels.items(), reverse=True)
        if result.is_complete or result.last_key[-1] <= floor:
            return
        scan = replace(scan, start=result.last_key)


def _waiting(jobs: Rows, tenant_id: int) -> Rows:
    """Return the jobs of a tenant that are in the index ``job_tenant``."""
    return in_tenant(jobs, tenant_id).exclude(state=JobState.RUNNING)


def _is_short(scan: IndexScan) -> bool:
    """Return whether the scan ends within its limit, counting the rows that row-level security would read and hide."""
    with all_tenants():
        return run_scans({"rows": replace(scan, label=Value(NO_MATCH), size=None)})["rows"].is_complete


@dataclass
class JobFinder:
    """Plan and run the scans for one page.

    Attributes:
        tables: The rows that the user may view, by the keys of ``TABLE_STATES``.
        listed: The states whose jobs the page needs. The others are only counted.
        tenant_id: The tenant that the user is limited to, if the indexes by tenant have it.
        small: The tables to read to the end, so that their counts are exact.
    """

    tables: Mapping[str, Rows]
    criteria: Criteria
    listed: frozenset[int]
    search: JobSearch | None = None
    tenant_id: int | None = None
    small: frozenset[str] = frozenset()

    def find(self, cursor: Cursor = FIRST) -> Batch:
        sources = dict(self._sources(cursor))
        scans = {
            name: replace(source.scan, start=cursor.starts.get(name, ()), limit=source.scan.limit * cursor.scale)
            for name, source in sources.items()
            if cursor.is_first or name in cursor.starts
        }
        results = run_scans(scans)
        starts = {name: result.restart for name, result in results.items() if not result.is_complete}
        batch = Batch(cursor._replace(starts=starts | cursor.starts), live_below=cursor.live_below)
        shortcuts = [sources[name] for name in results if sources[name].is_shortcut and results[name].is_complete]
        for name, result in results.items():
            source = sources[name]
            seen_from = cursor.live_below if source.scan.rows.model is Job else None
            batch.jobs |= {pk: state for pk, state in result.labels.items() if seen_from is None or pk < seen_from}
            if result.is_complete or source.is_shortcut or any(source.states <= each.states for each in shortcuts):
                continue
            batch.incomplete |= source.states
            if source.states & self.listed:
                batch.unfinished[name] = result
        if "newest" in results and not results["newest"].is_complete:
            [batch.live_below] = results["newest"].last_key
        if self.search and cursor.is_first:
            self._add_recently_finished(batch)
        return batch

    def find_newest(self, before: int | None, count: int) -> list[int]:
        """Return the highest ``count`` IDs below ``before`` in the listed states."""
        ids: list[int] = []
        for scan in self._list_scans_by_id():
            floor = ids[-1] if len(ids) == count else 0
            is_ordered = len(scan.key) == 1
            walk = _walk(replace(scan, start=[before] if before and is_ordered else []), floor if is_ordered else 0)
            found = (pk for pk, state in walk if state in self.listed and pk < (before or pk + 1))
            ids = sorted({*ids, *(islice(found, count) if is_ordered else found)}, reverse=True)[:count]
        return ids

    def _list_scans_by_id(self) -> Iterator[IndexScan]:
        """Yield scans that cover the listed states. Each is in ID order, or short enough to read in full."""
        sources = {name: each for name, each in self._sources(FIRST) if each.states & self.listed}
        if "newest" in sources:
            by_state = [name for name, each in sources.items() if each.scan.rows.model is Job and not each.is_shortcut]
            is_narrow = self.criteria.queue_id or len(by_state) < len(_STATE_INDEXES)
            scans = (sources[name].scan for name in by_state)
            is_enough = is_narrow and all(len(each.key) == 1 or _is_short(each) for each in scans)
            unused = {"tenant", *(["newest"] if is_enough else by_state)}
            sources = {name: each for name, each in sources.items() if name not in unused}
        since = dict.fromkeys(("finished", "dead"), self.criteria.finished_after)
        if self._has_default_period:
            since["finished"] = read_clock(self._database) - timedelta(days=SEARCH_DAYS)
        for name, (scan, *_) in sources.items():
            rows = scan.rows.filter(finished_at__gte=since[name]) if since.get(name) else scan.rows
            yield replace(scan, rows=rows, limit=SEARCH_TAGS if name.startswith("tag_") else SEARCH_BATCH)

    @property
    def _database(self) -> str:
        return next(iter(self.tables.values())).db

    @property
    def _has_default_period(self) -> bool:
        return bool(self.search and not (self.search.indexed_term or self.criteria.has_period))

    def _add_recently_finished(self, batch: Batch) -> None:
        """Check the jobs that just finished but were enqueued too long ago for the scans by ID to reach them."""
        tables: list[str] = [table for table in ("finished", "dead") if table in batch.unfinished]
        if not tables:
            return
        finished, dead = (batch.unfinished[each].last_key[0] if each in tables else 0 for each in ("finished", "dead"))
        if ids := find_recently_finished(self._database, finished, dead, SCAN_ROWS["lookup"]):
            scans = {table: self._scan(table, self.tables[table].filter(has_id(ids)), table) for table in tables}
            for result in run_scans(scans).values():
                batch.jobs |= result.labels

    def _sources(self, cursor: Cursor) -> Iterator[tuple[str, _Source]]:
        term = self.search.indexed_term if self.search else None
        tags = self.search.indexed_tags if self.search else []
        for number, tag in enumerate(tags):
            yield f"tag_{number}", self._tag_source(tag, tags[:number])
        if term and term.field == "tag":
            return
        for table, rows in self.tables.items():
            if term:
                scan = self._scan(table, rows.filter(pk=term.job_id or 0), table)
            elif (group_id := self.criteria.run_group_id) is not None:
                scan = self._scan(table, in_group(rows, group_id), table, pinned=["run_group_id"])
            elif table == "live":
                yield from self._live_sources(rows, cursor)
                continue
            elif table == "dead" and self.criteria.fingerprint is not None:
                dead = rows.with_fingerprint(self.criteria.fingerprint)  # type: ignore[attr-defined]
                scan = self._scan(table, dead, table, pinned=["fingerprint"])
            else:
                scan = self._archive_scan(table, rows)
            yield table, _Source(scan, TABLE_STATES[table])

    def _archive_scan(self, table: str, rows: Rows) -> IndexScan:
        """Choose an index. Each is in ID order, so a cursor stays valid if the choice changes."""
        is_listed = self.search or TABLE_STATES[table] & self.listed
        scan = self._scan(table, rows, table if is_listed else "state")
        # Each row of a type or tenant can be on a table page of its own, so it costs more to read.
        limit = scan.limit if table in self.small else min(scan.limit, SCAN_ROWS["listed"])
        tenant_id = self.tenant_id or self.criteria.tenant_id or 0
        if (type_id := self.criteria.job_type_id) is not None and self._has_type_index:
            by_type = replace(scan, rows=of_type(rows, type_id), pinned=["job_type_id"], limit=limit)
            if not (tenant_id > 1 or is_limited()) or _is_short(by_type):
                return by_type
        if tenant_id > 1:
            return replace(scan, rows=in_tenant(rows, tenant_id), pinned=["tenant_id"], limit=limit)
        return scan

    @cached_property
    def _has_type_index(self) -> bool:
        return has_type_index(self._database)

    def _live_sources(self, rows: Rows, cursor: Cursor) -> Iterator[tuple[str, _Source]]:
        live = TABLE_STATES["live"]
        indexes = _STATE_INDEXES
        if self.criteria.has_worker:
            indexes = _RUNNING_INDEX
        elif self.tenant_id and (self._has_few_waiting(self.tenant_id) if cursor.is_first else "live" in cursor.starts):
            indexes, limit = _RUNNING_INDEX, "live" if self.search else "tenant"
            scan = self._scan("live", _waiting(rows, self.tenant_id), limit, can_be_claimed=False, pinned=["tenant_id"])
            yield "live", _Source(scan, live - CLAIMED)
        else:
            yield "newest", _Source(self._scan("live", rows, "live"), live, is_shortcut=True)
            if (tenant := self.criteria.tenant_id or 0) > 1:
                waiting = _waiting(rows, tenant)
                scan = self._scan("live", waiting, "live", can_be_claimed=False, pinned=["tenant_id"], key=())
                yield "tenant", _Source(scan, live - CLAIMED, is_shortcut=True)
        for state, key in indexes.items():
            states = CLAIMED if state == JobState.RUNNING else frozenset({state})
            limit = "listed" if states & self.listed and not self.search else "state"
            scan = self._scan("live", rows.filter(state=state), limit, can_be_claimed=states == CLAIMED, key=key)
            if self.criteria.queue_id is not None and key[0] == "queue_id":
                in_queue = scan.rows.filter(IndexPrefix("queue_id", self.criteria.queue_id))
                scan = replace(scan, rows=in_queue, pinned=key[:1], key=key[1:])
            yield state.label, _Source(scan, states)

    def _has_few_waiting(self, tenant_id: int) -> bool:
        waiting = _waiting(Job.objects.using(self.tables["live"].db), tenant_id).order_by("tenant_id")
        return not waiting.values("tenant_id")[SCAN_ROWS["tenant"] - 1 : SCAN_ROWS["tenant"]]

    def _tag_source(self, tag: str, without_tags: list[str]) -> _Source:
        labels = [(rows, self._label(table, without_tags)) for table, rows in self.tables.items()]
        scan = scan_tag(tag, labels, SCAN_ROWS["listed" if self.small >= self.tables.keys() else "lookup"])
        return _Source(scan, frozenset().union(*(TABLE_STATES[table] for table in self.tables)))

    def _scan(self, table: str, rows: Rows, limit: str, can_be_claimed: bool = True, **index: Any) -> IndexScan:
        if self.criteria.has_worker and table != "live":
            limit = "listed" if table in self.small else "lookup"
        elif table in self.small and not (table == "live" and "key" in index):
            limit = "small"  # The scan of all live jobs replaces those with a key, which cover only some of them.
        tags, size = [], None
        if self.search and not self.search.indexed_term:
            tags, size = self.search.indexed_tags, arguments_size(table == "live")
        is_recent = self._has_default_period and table == "finished"
        label = self._label(table, tags, is_recent=is_recent, can_be_claimed=can_be_claimed)
        return IndexScan(rows=rows, label=label, limit=SCAN_ROWS[limit], size=size, **index)

    def _label(
        self, table: str, without_tags: list[str], *, is_recent: bool = False, can_be_claimed: bool = True
    ) -> Any:
        """Return an expression for a job's state, or ``NO_MATCH``."""
        is_live = table == "live"
        condition = self.criteria.condition(table)
        if is_recent:
            condition &= Q(finished_at__gte=ago(timedelta(days=SEARCH_DAYS)))
        if self.search:
            condition &= self.search.condition(is_live, without_tags)
        integer: Any = IntegerField()
        prefetched = [When(PREFETCHED, then=PREFETCHED_STATE)] if is_live and can_be_claimed else []
        state = Case(*prefetched, default=F("state"), output_field=integer)
        return Case(When(condition, then=state), default=NO_MATCH, output_field=integer) if condition else state


def search_jobs(
    job_filter: JobFilter,
    *,
    is_finished: bool = False,
    before: int | None = None,
    limit: int = 100,
    using: str | None = None,
) -> Page:
    """Like ``list_jobs()``, for the live and finished jobs that match a filter with a search.

    It reads in batches until the page is full or no jobs are left, so only the last page is short. Live jobs have their
    last error.

    Raises:
        InvalidOption: The filter has live states and a condition on finishing.
    """
    database, search = using or current_database(), read_search(job_filter.search or "")
    if job_filter.fingerprint is not None and not job_filter.states:
        job_filter = replace(job_filter, states=(JobState.DEAD.label,))
    is_finished = is_finished or job_filter.is_about_the_end
    states = job_filter.chosen_states or (FINISHED_STATES if is_finished else frozenset(JobState))
    if states & LIVE_STATES:
        check_applies_to_live(job_filter)
    finder = build_finder(job_filter, states, search, database)
    if search.by_id and (by_id := replace(finder, search=search.by_id)).find_newest(None, 1):
        finder = by_id
    try:
        ids = finder.find_newest(before, limit + 1)
    except DataError as error:
        if not is_untranslatable(error):
            raise
        ids = []
    return Page(_load_jobs(ids[:limit], database), ids[limit - 1] if len(ids) > limit else None)


def read_search(text: str) -> JobSearch:
    """Parse a search, or raise ``InvalidOption``."""
    check_search(text)
    return JobSearch(parse_search(text.strip()), can_view_executions=True)


def has_default_period(search: JobSearch, job_filter: JobFilter) -> bool:
    """Return whether the search covers only the last ``SEARCH_DAYS`` of finished jobs that aren't tagged or dead."""
    return not (search.indexed_term or _has_period(job_filter))


def _has_period(job_filter: JobFilter) -> bool:
    return any(
        (job_filter.created_after, job_filter.created_before, job_filter.finished_after, job_filter.finished_before)
    )


def build_finder(
    job_filter: JobFilter, states: frozenset[JobState], search: JobSearch | None, database: str
) -> JobFinder:
    """Return a finder for the jobs in ``states`` that match a filter, for a reader who may view all jobs."""
    ids = find_filter_ids(job_filter, database)

    def condition(table: str) -> Q:
        return build_condition(job_filter, ids, database, is_live=table == "live") & Q(state__in=states)

    criteria = Criteria(
        condition=condition,
        has_worker=job_filter.worker is not None,
        fingerprint=None if job_filter.fingerprint is None else read_fingerprint(job_filter.fingerprint),
        has_period=_has_period(job_filter),
        finished_after=job_filter.finished_after or job_filter.created_after,
        **ids,
    )
    # Live jobs come first, so that a job that finishes during the search is still found.
    tables = {
        table: rows_of(table, (Job if table == "live" else ArchivedJob).objects.using(database))
        for table, own_states in TABLE_STATES.items()
        if own_states & states
    }
    return JobFinder(tables, criteria, states | CLAIMED if JobState.RUNNING in states else states, search)


def _load_jobs(ids: list[int], database: str) -> tuple[Any, ...]:
    start = Left("error_message", ERROR_START)
    live = Job.objects.using(database).prefetch_related("worker")
    live = live.annotate(error_class=last_error(F("error_class")), error_start=last_error(start))
    finished = ArchivedJob.objects.using(database).annotate(error_start=start).defer(*LARGE_COLUMNS)
    jobs = {
        job.pk: job
        for rows in (live, finished)
        for job in rows.select_related("queue", "job_type", "tenant").annotate(read_at=Clock()).filter(has_id(ids))
    }
    return tuple(jobs[pk] for pk in ids if pk in jobs)
