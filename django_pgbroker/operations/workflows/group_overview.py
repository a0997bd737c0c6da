"""List run groups and read their details: progress, failed members and dependents."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from django.db.models import Q, QuerySet

from django_pgbroker.conf import current_database
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy, GroupState, OnFailure, read_group_state
from django_pgbroker.domain.workflows.graph import EdgeDetail, JobLabel
from django_pgbroker.domain.workflows.group_counts import GroupCounts, describe_completion
from django_pgbroker.domain.workflows.group_filter import EVERY_GROUP, GroupFilter
from django_pgbroker.models import ArchivedJob, Job, RunGroup
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.index_scan import has_id
from django_pgbroker.models.managers import in_group
from django_pgbroker.models.workers import AWAITS_RECOVERY
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.pages import Page, read_page
from django_pgbroker.operations.queries.lookups import find_tenant
from django_pgbroker.operations.workflows.group_lookup import resolve_group
from django_pgbroker.operations.workflows.run_group_handle import MAX_DELTAS
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows import queries

#: The maximum numbers of members of each kind, nested groups and dependents that are read for one group.
SHOWN_ROWS = 20

#: The limit for counting unfinished members by state.
MAX_COUNTED = 10_000


#: The number of nested groups that one statement reads to count the jobs of a list of groups.
MAX_NESTED_READ = 500_000

#: The number of nested groups that are searched for a group's unfinished jobs and dead letters.
_MAX_NESTED_SEARCHED = 10_000

_COUNTING_POLICIES = (CompletionPolicy.ANY, CompletionPolicy.AT_LEAST, CompletionPolicy.SHARE)


@dataclass(frozen=True, slots=True)
class GroupOverview:
    """A run group in a list.

    Attributes:
        group: The ``RunGroup`` row, with its tenant and the database's time as ``read_at``.
        counts: The jobs of the group and of its nested groups, as of the latest commit.
        members: The number of the group's own members, among which a nested group is one.
    """

    group: Any
    counts: GroupCounts
    members: int

    @property
    def pk(self) -> int:
        return int(self.group.pk)

    @property
    def state(self) -> GroupState:
        """The state. It is updated when the deltas are aggregated, so it can lag by a few seconds."""
        return read_group_state(self.group.state, is_cancelled=self.group.cancelled_at is not None)

    @property
    def requirement(self) -> str:
        """A description of the completion policy."""
        policy = CompletionPolicy(self.group.completion_policy)
        return describe_completion(policy, self.group.threshold, self.members)

    @property
    def sentence(self) -> str:
        """A summary such as ``3 of 5 completed, needs all``."""
        at_least = "" if self.counts.is_exact else "at least "
        needs = self.requirement
        if self.members != self.counts.members and self.group.completion_policy in _COUNTING_POLICIES:
            needs += " of its own members"
        return f"{at_least}{self.counts.summary}, {needs}"

    @property
    def is_unsealed(self) -> bool:
        """Whether the group still accepts members."""
        return self.group.sealed_at is None

    @property
    def is_overdue(self) -> bool:
        """Whether the group is unsealed after its ``seal_by`` time."""
        seal_by: datetime | None = self.group.seal_by
        return self.is_unsealed and seal_by is not None and seal_by < self.group.read_at

    @property
    def flags(self) -> tuple[str, ...]:
        """The flags to show next to the state."""
        if self.is_overdue:
            return ("overdue",)
        return ("unsealed",) if self.is_unsealed else ()


@dataclass(frozen=True, slots=True)
class GroupDetail:
    """The details of one run group. Each tuple is limited to ``SHOWN_ROWS`` items.

    Attributes:
        open_by_state: The number of live members in each state, among the first ``MAX_COUNTED``.
        open_members: The newest ``Job`` rows, followed by those of nested groups.
        dead_members: The newest dead letters, as ``ArchivedJob`` rows, followed by those of nested groups.
        nested: The nested groups, newest first.
        callbacks: The edges of jobs that wait for a specific outcome of the group.
        waiting: The edges of its other dependents.
        labels: The jobs of those edges, by ID.
    """

    overview: GroupOverview
    open_by_state: Mapping[JobState, int]
    open_members: tuple[Any, ...]
    dead_members: tuple[Any, ...]
    nested: tuple[GroupOverview, ...]
    callbacks: tuple[EdgeDetail, ...]
    waiting: tuple[EdgeDetail, ...]
    labels: Mapping[int, JobLabel]

    @property
    def is_open_exact(self) -> bool:
        """Whether all live members were counted."""
        return sum(self.open_by_state.values()) < MAX_COUNTED


def list_groups(
    group_filter: GroupFilter = EVERY_GROUP, *, before: int | None = None, limit: int = 100, using: str | None = None
) -> Page:
    """Return one page of ``GroupOverview`` objects, newest first.

    A filtered page scans a bounded number of groups, so it can be short even if more groups match.

    Raises:
        InvalidOption: The filter's tenant does not exist.
    """
    database = using or current_database()
    all_groups = RunGroup.objects.using(database)
    matching = _apply_filter(_with_overview_fields(all_groups), group_filter, database)
    page = read_page(all_groups, matching, before=before, limit=limit, is_indexed=group_filter == EVERY_GROUP)
    return Page(tuple(describe_groups(page.rows, database)), page.next_before)


def find_group(reference: int | str, *, tenant: str | None = None, using: str | None = None) -> GroupDetail:
    """Return the details of a run group. See ``resolve_group()`` for the arguments and exceptions."""
    database = using or current_database()
    found = resolve_group(open_caller_gateway(database), reference, tenant)
    return read_group(_with_overview_fields(RunGroup.objects.using(database)).get(pk=found.id), database)


def read_group(group: Any, using: str | None = None) -> GroupDetail:
    """Return the details of a ``RunGroup`` row that is annotated with ``read_at``."""
    database = using or current_database()
    gateway = open_caller_gateway(database)
    nested = (
        _with_overview_fields(RunGroup.objects.using(database)).filter(parent_id=group.pk).order_by("-pk")[:SHOWN_ROWS]
    )
    overview, *nested_overviews = describe_groups([group, *nested], database)
    edges = queries.read_edges(gateway, (), [group.pk], SHOWN_ROWS)
    labels = queries.describe_jobs(gateway, [edge.job_id for edge in edges]) if edges else {}
    edges = [edge.with_job_state(labels) for edge in edges]
    live = _with_names(Job.objects.using(database).annotate(awaits_recovery=AWAITS_RECOVERY))
    dead = _with_names(ArchivedJob.objects.using(database).filter(state=JobState.DEAD))
    dead = dead.defer("arguments", "headers", "result", "progress")
    open_members, dead_members = _read_members(live, group.pk), _read_members(dead, group.pk)
    open_by_state, counts = _count_open(gateway, group.pk, open_members), overview.counts
    max_open = max(min(counts.open, SHOWN_ROWS) - len(open_members), 0)
    max_dead = max(min(counts.failed, SHOWN_ROWS) - len(dead_members), 0)
    if nested_overviews and (max_open or max_dead):
        open_ids, dead_ids = queries.find_nested_members(
            gateway, group.pk, _MAX_NESTED_SEARCHED, max_open=max_open, max_dead=max_dead
        )
        if counts.root_cause_id:  # It may lie beyond the groups that were searched.
            dead_ids.append(counts.root_cause_id)
        open_members += _read_nested_members(live, open_ids, group.pk)[:max_open]
        dead_members += _read_nested_members(dead, dead_ids, group.pk)[:max_dead]
    if dead_members and not counts.root_cause_id:  # None is stored if a completion policy tolerated the failure.
        overview = replace(overview, counts=counts._replace(root_cause_id=min(job.pk for job in dead_members)))
    return GroupDetail(
        overview=overview,
        open_by_state=open_by_state,
        open_members=open_members,
        dead_members=dead_members,
        nested=tuple(nested_overviews),
        callbacks=tuple(edge for edge in edges if _is_callback(edge)),
        waiting=tuple(edge for edge in edges if not _is_callback(edge)),
        labels=labels,
    )


def _is_callback(edge: EdgeDetail) -> bool:
    """Return whether an edge is a callback. A schedule's next occurrence waits like one, but is never cancelled."""
    return edge.callback is not None and edge.on_failure is OnFailure.CANCEL


def describe_groups(groups: Iterable[Any], using: str | None = None) -> list[GroupOverview]:
    """Add the job counts to ``RunGroup`` rows that are annotated with ``read_at``."""
    rows = list(groups)
    if not rows:
        return []
    gateway = open_caller_gateway(using or current_database())
    counts = count_jobs(gateway, [row.pk for row in rows])
    # A group that was deleted in the meantime has no counts.
    found = [counts.get(row.pk, queries.JobCounts(GroupCounts())) for row in rows]
    return [GroupOverview(row, each.jobs, each.members) for row, each in zip(rows, found, strict=True)]


def count_jobs(gateway: CallerGateway, ids: Collection[int]) -> dict[int, queries.JobCounts]:
    """Count the jobs of groups, which share ``MAX_NESTED_READ``. If only a few are large, those get a second share."""
    counts = queries.count_group_jobs(gateway, ids, MAX_DELTAS, MAX_NESTED_READ // len(ids))
    large = [pk for pk, each in counts.items() if each.is_partial]
    if 0 < len(large) <= len(ids) // 2:
        counts |= queries.count_group_jobs(gateway, large, MAX_DELTAS, MAX_NESTED_READ // len(large))
    return counts


def _with_overview_fields(groups: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
    # Prefetch, because with statistics taken while a table was empty, a join scans that table for each row.
    rows: QuerySet[Any, Any] = groups.prefetch_related("tenant", "parent").annotate(read_at=Clock())
    return rows


def _with_names(jobs: QuerySet[Any, Any]) -> QuerySet[Any, Any]:
    named: QuerySet[Any, Any] = jobs.select_related("queue", "job_type", "tenant").annotate(read_at=Clock())
    return named


def _read_members(jobs: QuerySet[Any, Any], group_id: int) -> tuple[Any, ...]:
    return tuple(in_group(jobs, group_id).order_by("-run_group_id", "-pk")[:SHOWN_ROWS])


def _read_nested_members(jobs: QuerySet[Any, Any], ids: list[int], parent_id: int) -> tuple[Any, ...]:
    """Return the jobs in order of their IDs. A root cause can be the parent's own member, or in no group."""
    found = jobs.filter(has_id(ids)).order_by().prefetch_related("run_group") if ids else ()
    nested = (job for job in found if job.run_group and job.run_group.parent_id and job.run_group_id != parent_id)
    return tuple(sorted(nested, key=lambda job: job.pk))


def _count_open(gateway: CallerGateway, group_id: int, shown: tuple[Any, ...]) -> dict[JobState, int]:
    """Count the live members by state. No query is needed if ``shown`` has all of them."""
    if len(shown) == SHOWN_ROWS:
        return queries.count_open_members(gateway, group_id, MAX_COUNTED)
    return dict(sorted(Counter(JobState(job.state) for job in shown).items()))


def has_state(state: GroupState) -> Q:
    """Return the condition for the run groups that show this state."""
    if state is GroupState.CANCELLED:
        return Q(cancelled_at__isnull=False) & ~Q(state=GroupState.COMPLETED)
    return Q(state=state) if state is GroupState.COMPLETED else Q(state=state, cancelled_at__isnull=True)


def _apply_filter(groups: QuerySet[Any, Any], group_filter: GroupFilter, database: str) -> QuerySet[Any, Any]:
    if group_filter.group_state is not None:
        groups = groups.filter(has_state(group_filter.group_state))
    if group_filter.unsealed is not None:
        groups = groups.filter(sealed_at__isnull=group_filter.unsealed)
    if group_filter.overdue is not None:
        late = Q(sealed_at__isnull=True, seal_by__lt=Clock())
        groups = groups.filter(late) if group_filter.overdue else groups.exclude(late)
    if group_filter.tenant is not None:
        groups = groups.filter(tenant_id=find_tenant(group_filter.tenant, database))
    if group_filter.text is not None:
        groups = groups.filter(name__icontains=group_filter.text)
    return groups
