"""Find and count jobs in every state with a bounded amount of work.

Each state is scanned along its own index, so a few old jobs are found behind a million newer ones in another state.
One batch checks a limited number of rows per index. The next batch continues the scans that didn't reach the end.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, NamedTuple

from django.db.models import Case, F, IntegerField, Q, Value, When

from django_pgbroker.admin.base import Rows
from django_pgbroker.admin.filters import ConditionFilter
from django_pgbroker.admin.job_list.filters import ANY_TIME, SEARCH_PERIOD, within
from django_pgbroker.domain.states import FINISHED_STATES, LIVE_STATES, JobState
from django_pgbroker.domain.validation import read_fingerprint
from django_pgbroker.models import Job
from django_pgbroker.models.index_scan import NO_MATCH, IndexScan, ScanResult, has_id, run_scans
from django_pgbroker.models.jobs import PREFETCHED
from django_pgbroker.models.managers import IndexPrefix, in_group, in_tenant, of_type
from django_pgbroker.operations.queries.job_list import find_recently_finished, has_type_index
from django_pgbroker.operations.queries.job_search import JobSearch, arguments_size, scan_tag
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

_STATE_INDEXES = {
    JobState.PENDING: ("queue_id", "claim_order", "id"),
    JobState.SCHEDULED: ("queue_id", "available_at", "id"),
    JobState.RUNNING: ("id",),
    JobState.BLOCKED: ("id",),
    JobState.PARKED: ("parked_on", "claim_order", "id"),
}
_RUNNING_INDEX = {JobState.RUNNING: _STATE_INDEXES[JobState.RUNNING]}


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
        filters: The active filters that apply to every state, except the period.
        params: The validated values of all active filters.
        listed: The states whose jobs the page needs. The others are only counted.
        tenant_id: The result of ``find_indexed_tenant()``.
        small: The tables to read to the end, so that their counts are exact.
    """

    tables: Mapping[str, Rows]
    filters: Sequence[ConditionFilter]
    params: Mapping[str, str]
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

    def _add_recently_finished(self, batch: Batch) -> None:
        """Check the jobs that just finished but were enqueued too long ago for the scans by ID to reach them."""
        tables: list[str] = [table for table in ("finished", "dead") if table in batch.unfinished]
        if not tables:
            return
        finished, dead = (batch.unfinished[each].last_key[0] if each in tables else 0 for each in ("finished", "dead"))
        if ids := find_recently_finished(self.tables[tables[0]].db, finished, dead, SCAN_ROWS["lookup"]):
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
            elif "run_group" in self.params:
                scan = self._scan(table, in_group(rows, int(self.params["run_group"])), table, pinned=["run_group_id"])
            elif table == "live":
                yield from self._live_sources(rows, cursor)
                continue
            elif table == "dead" and "fingerprint" in self.params:
                dead = rows.with_fingerprint(read_fingerprint(self.params["fingerprint"]))  # type: ignore[attr-defined]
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
        tenant_id = self.tenant_id or int(self.params.get("tenant", 0))
        if "job_type" in self.params and self._has_type_index:
            by_type = replace(
                scan, rows=of_type(rows, int(self.params["job_type"])), pinned=["job_type_id"], limit=limit
            )
            if not (tenant_id > 1 or is_limited()) or _is_short(by_type):
                return by_type
        if tenant_id > 1:
            return replace(scan, rows=in_tenant(rows, tenant_id), pinned=["tenant_id"], limit=limit)
        return scan

    @cached_property
    def _has_type_index(self) -> bool:
        return has_type_index(next(iter(self.tables.values())).db)

    def _live_sources(self, rows: Rows, cursor: Cursor) -> Iterator[tuple[str, _Source]]:
        live = TABLE_STATES["live"]
        indexes = _STATE_INDEXES
        if "worker" in self.params:
            indexes = _RUNNING_INDEX
        elif self.tenant_id and (self._has_few_waiting(self.tenant_id) if cursor.is_first else "live" in cursor.starts):
            indexes, limit = _RUNNING_INDEX, "live" if self.search else "tenant"
            scan = self._scan("live", _waiting(rows, self.tenant_id), limit, can_be_claimed=False, pinned=["tenant_id"])
            yield "live", _Source(scan, live - CLAIMED)
        else:
            yield "newest", _Source(self._scan("live", rows, "live"), live, is_shortcut=True)
            if (tenant := int(self.params.get("tenant", 0))) > 1:
                waiting = _waiting(rows, tenant)
                scan = self._scan("live", waiting, "live", can_be_claimed=False, pinned=["tenant_id"], key=())
                yield "tenant", _Source(scan, live - CLAIMED, is_shortcut=True)
        for state, key in indexes.items():
            states = CLAIMED if state == JobState.RUNNING else frozenset({state})
            limit = "listed" if states & self.listed and not self.search else "state"
            scan = self._scan("live", rows.filter(state=state), limit, can_be_claimed=states == CLAIMED, key=key)
            if "queue" in self.params and key[0] == "queue_id":
                in_queue = scan.rows.filter(IndexPrefix("queue_id", int(self.params["queue"])))
                scan = replace(scan, rows=in_queue, pinned=key[:1], key=key[1:])
            yield state.label, _Source(scan, states)

    def _has_few_waiting(self, tenant_id: int) -> bool:
        waiting = _waiting(Job.objects.using(self.tables["live"].db), tenant_id).order_by("tenant_id")
        return not waiting.values("tenant_id")[SCAN_ROWS["tenant"] - 1 : SCAN_ROWS["tenant"]]

    def _tag_source(self, tag: str, without_tags: list[str]) -> _Source:
        labels = [(rows, self._label(table, without_tags, ANY_TIME)) for table, rows in self.tables.items()]
        scan = scan_tag(tag, labels, SCAN_ROWS["listed" if self.small >= self.tables.keys() else "lookup"])
        return _Source(scan, frozenset().union(*(TABLE_STATES[table] for table in self.tables)))

    def _scan(self, table: str, rows: Rows, limit: str, can_be_claimed: bool = True, **index: Any) -> IndexScan:
        if "worker" in self.params and table != "live":
            limit = "listed" if table in self.small else "lookup"
        elif table in self.small and not (table == "live" and "key" in index):
            limit = "small"  # The scan of all live jobs replaces those with a key, which cover only some of them.
        if self.search and not self.search.indexed_term:
            tags, period, size = self.search.indexed_tags, SEARCH_PERIOD, arguments_size(table == "live")
        else:
            tags, period, size = [], ANY_TIME, None
        label = self._label(table, tags, period, can_be_claimed)
        return IndexScan(rows=rows, label=label, limit=SCAN_ROWS[limit], size=size, **index)

    def _label(self, table: str, without_tags: list[str], default_period: str, can_be_claimed: bool = True) -> Any:
        """Return an expression for a job's state, or ``NO_MATCH``."""
        is_live = table == "live"
        condition = Q(*(each.condition(str(each.value()), self.tables[table].model) for each in self.filters))
        if not (is_live and self.search):
            condition &= within(self.params.get("since", default_period), "created_at" if is_live else "finished_at")
        if table == "dead" and "fingerprint" in self.params:
            condition &= Q(fingerprint=read_fingerprint(self.params["fingerprint"]))
        if self.search:
            condition &= self.search.condition(is_live, without_tags)
        integer: Any = IntegerField()
        prefetched = [When(PREFETCHED, then=PREFETCHED_STATE)] if is_live and can_be_claimed else []
        state = Case(*prefetched, default=F("state"), output_field=integer)
        return Case(When(condition, then=state), default=NO_MATCH, output_field=integer) if condition else state
