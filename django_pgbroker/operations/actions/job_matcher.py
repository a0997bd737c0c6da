"""Find the jobs of a bulk action, with the conditions that the lists use. Each query is bounded."""

import time
import zlib
from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import cached_property
from itertools import accumulate, pairwise
from math import inf
from typing import Any, Self

from django.db.models import Case, F, IntegerField, Q, When

from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.job_search import SEARCH_DAYS
from django_pgbroker.domain.states import DISCARDED, LIVE_STATES, JobState
from django_pgbroker.domain.validation import MAX_ID, read_fingerprint
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.models.index_scan import NO_MATCH, IndexScan, ScanResult, has_id, run_scans
from django_pgbroker.models.managers import in_group
from django_pgbroker.operations.actors import UserLike
from django_pgbroker.operations.queries.job_conditions import build_condition, select_filter_ids
from django_pgbroker.operations.queries.job_finder import SEARCH_BATCH, SEARCH_TAGS, has_default_period, read_search
from django_pgbroker.operations.queries.job_search import JobSearch, Rows, arguments_size, has_tag, scan_tag
from django_pgbroker.store.job_locks import Cutoff

#: The number of rows that one query checks, whether or not they match.
_WINDOW = 20_000

IS_DISCARDED = Q(state=JobState.CANCELLED, reason__startswith=DISCARDED)


#: The most characters that a preview's IDs take in a form and in a job's arguments. Consecutive IDs take almost none.
_MAX_PACKED = 48_000


@dataclass(frozen=True)
class Preview:
    """The jobs that a confirmation showed. Given to an action in place of their filter, it changes no others.

    Attributes:
        job_filter: It names its states, which are all live or all finished, and has the ID of its run group.
        cutoff: Later jobs don't match, so no job is changed unseen or twice.
        windows: The IDs of the matches above ``unchecked``, packed, in ascending order.
        unchecked: Jobs up to this ID are included if they match when the action reaches them.
    """

    job_filter: JobFilter
    cutoff: Cutoff
    windows: Sequence[str] = ()
    unchecked: int = MAX_ID

    def as_json(self) -> dict[str, Any]:
        """Return the arguments that the built-in job stores. A worker that doesn't know a condition refuses the job."""
        shown = {} if self.unchecked == MAX_ID else {"shown": [list(self.windows), self.unchecked]}
        cutoff = {"job_id": self.cutoff.job_id, "at": self.cutoff.at.isoformat()}
        return {"chosen": self.job_filter.as_json() | shown, "cutoff": cutoff}

    @classmethod
    def from_json(cls, chosen: Mapping[str, Any], cutoff: Mapping[str, Any]) -> Self:
        job_filter = JobFilter.from_json({name: value for name, value in chosen.items() if name != "shown"})
        at = datetime.fromisoformat(cutoff["at"])
        return cls(job_filter, Cutoff(cutoff["job_id"], at), *chosen.get("shown", ()))


def _pack(ids: Iterable[int]) -> str:
    gaps = ",".join(str(later - earlier) for earlier, later in pairwise([0, *sorted(ids)]))
    return b64encode(zlib.compress(gaps.encode())).decode()


def _unpack(window: str) -> list[int]:
    return list(accumulate(map(int, zlib.decompress(b64decode(window)).split(b","))))


@dataclass(frozen=True)
class Matches:
    """The number of jobs that a filter matches.

    Attributes:
        count: The matches among the scanned rows.
        is_exact: Whether there are no other matches.
        states: The number of those matches in each state.
    """

    count: int
    is_exact: bool
    states: Mapping[JobState, int] = field(default_factory=dict, compare=False)


@dataclass(frozen=True)
class JobMatcher:
    """Finds the jobs of a preview.

    Attributes:
        user: Without the permission to view executions, they can't select jobs by what those contain.
    """

    preview: Preview
    database: str
    user: UserLike | None = None

    def survey(self, *, most: float = inf, rows: int | None = None, seconds: float = inf) -> tuple[Preview, Matches]:
        """Count the matches and record their IDs, newest first. Stop after the window that passes a limit."""
        states: Counter[int] = Counter()
        windows: list[str] = []
        unchecked, size, is_exact, deadline = MAX_ID, 0, False, time.monotonic() + seconds
        for result in self._walk(rows, is_ascending=False):
            states.update(result.labels.values())
            packed = [_pack(result.labels)] if result.labels else []
            if (size := size + sum(map(len, packed))) <= _MAX_PACKED:
                windows, unchecked = packed + windows, 0 if result.is_complete else result.last_key[0] - 1
            if (is_exact := result.is_complete) or states.total() > most or time.monotonic() >= deadline:
                break
        matches = Matches(states.total(), is_exact, {JobState(state): states[state] for state in sorted(states)})
        return replace(self.preview, windows=windows, unchecked=unchecked), matches

    def find_oldest(self, after: int) -> Iterator[Sequence[int]]:
        """Yield the IDs above ``after`` in ascending order, a window at a time. Lock and ``check()`` them."""
        last_id = min(self.preview.unchecked, self.preview.cutoff.job_id if self._is_live else MAX_ID)
        for result in self._walk(None, is_ascending=True, after=after) if after < last_id else ():
            yield sorted(each for each in result.labels if each <= last_id)
            if not result.is_complete and result.last_key[0] >= last_id:
                break
        for window in self.preview.windows:
            yield [each for each in _unpack(window) if each > after]

    def check(self, ids: Sequence[int]) -> dict[int, int]:
        """Return the states of those jobs that match now, by ID."""
        labels = self._rows.filter(has_id(list(ids))).values_list("pk", self._label) if ids else ()
        return {pk: label for pk, label in labels if label != NO_MATCH}

    def _walk(self, rows: int | None, *, is_ascending: bool, after: int = 0) -> Iterator[ScanResult]:
        start = [after] if after else []
        while rows is None or rows > 0:
            scan = self._scan()
            scan = replace(scan, start=start, limit=min(scan.limit, rows or scan.limit), is_ascending=is_ascending)
            [result] = run_scans({"jobs": scan}).values()
            yield result
            if result.is_complete:
                return
            start, rows = result.last_key, None if rows is None else rows - result.checked

    @property
    def _states(self) -> frozenset[JobState]:
        return self.preview.job_filter.chosen_states

    @property
    def _is_live(self) -> bool:
        return self._states <= LIVE_STATES

    @property
    def _can_view_executions(self) -> bool:
        return self.user is None or self.user.has_perm("django_pgbroker.view_execution")

    @cached_property
    def _search(self) -> JobSearch | None:
        text = self.preview.job_filter.search
        return None if text is None else replace(read_search(text), can_view_executions=self._can_view_executions)

    @property
    def _rows(self) -> Rows:
        """The table, with only those conditions that select an index or a partition."""
        rows: Rows = (Job if self._is_live else ArchivedJob).objects.using(self.database)
        if self._is_live:
            return rows
        # Without statistics, the planner would expect so few rows with "state = dead" that it sorts them all.
        return rows.filter(state__gte=JobState.DEAD) if self._states == {JobState.DEAD} else rows

    def _scan(self) -> IndexScan:
        """Choose an index in ID order."""
        job_filter, search, rows, label = self.preview.job_filter, self._search, self._rows, self._label
        term = search and search.indexed_term
        if term and term.field == "tag":
            return scan_tag(term.value, [(rows, label)], SEARCH_TAGS)
        scan = IndexScan(rows=rows, label=label, limit=_WINDOW)
        if term:
            return replace(scan, rows=rows.filter(pk=term.job_id or 0))
        if search:
            scan = replace(scan, limit=SEARCH_BATCH, size=arguments_size(self._is_live))
        if isinstance(job_filter.run_group, int):
            return replace(scan, rows=in_group(rows, job_filter.run_group), pinned=["run_group_id"])
        if self._is_live:
            is_claimed = self._states == {JobState.RUNNING} or job_filter.worker or job_filter.overdue
            return replace(scan, rows=rows.filter(state=JobState.RUNNING)) if is_claimed else scan
        if job_filter.fingerprint is not None:
            dead = rows.with_fingerprint(read_fingerprint(job_filter.fingerprint))  # type: ignore[attr-defined]
            return replace(scan, rows=dead, pinned=["fingerprint"])
        return scan if self._states == {JobState.DEAD} else replace(scan, rows=rows.filter(state__in=self._states))

    @cached_property
    def _label(self) -> Case:
        """An expression for the state of a job that matches, or else ``NO_MATCH``."""
        job_filter, cutoff, is_live = self.preview.job_filter, self.preview.cutoff, self._is_live
        condition = Q(state__in=self._states) & (Q(pk__lte=cutoff.job_id) if is_live else Q(finished_at__lt=cutoff.at))
        condition &= build_condition(
            job_filter,
            select_filter_ids(job_filter),
            self.database,
            is_live=is_live,
            can_view_executions=self._can_view_executions,
        )
        if JobState.CANCELLED in self._states:
            condition &= ~IS_DISCARDED
        if search := self._search:
            if not is_live and has_default_period(search, job_filter):
                is_recent = Q(finished_at__gte=cutoff.at - timedelta(days=SEARCH_DAYS))
                condition &= Q(is_recent, Q(state=JobState.DEAD), *map(has_tag, search.indexed_tags), _connector=Q.OR)
            condition &= search.condition(is_live, [])
        return Case(When(condition, then=F("state")), default=NO_MATCH, output_field=IntegerField())
