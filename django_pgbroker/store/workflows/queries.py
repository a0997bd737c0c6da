"""Read run groups, their members, the edges between jobs and the results of parents."""

import json
from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure, read_group_state
from django_pgbroker.domain.workflows.graph import EdgeDetail, GroupLabel, JobLabel
from django_pgbroker.domain.workflows.group_counts import GroupCounts
from django_pgbroker.domain.workflows.parent_results import ParentResult
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.tenancy import is_visible


class FoundGroup(NamedTuple):
    """The fields of a run group that actions need."""

    id: int
    name: str
    tenant: str
    state: GroupState
    is_sealed: bool


class JobCounts(NamedTuple):
    """The jobs of a run group and of its nested groups.

    Args:
        members: The number of the group's own members, which its completion policy counts.
        is_sealed: Whether all these groups are sealed.
        is_partial: Whether the deepest groups count as one job each, because there are too many.
    """

    jobs: GroupCounts
    members: int = 0
    is_sealed: bool = False
    is_partial: bool = False


class FailedMembers(NamedTuple):
    """The members that can be redriven among those scanned.

    Args:
        reached: The index of the last group scanned and the ID of its last member, or ``None`` if none is left.
    """

    reached: tuple[int, int] | None
    ids: list[int]


def find_run_groups(
    gateway: CallerGateway, *, group_id: int | None = None, name: str | None = None, tenant: str | None = None
) -> list[FoundGroup]:
    """Return the groups with this ID or name. There can be several if tenants use the same name."""
    rows = gateway.fetch_guarded("find_run_groups", {"id": group_id, "name": name, "tenant": tenant})
    return [
        FoundGroup(pk, group_name, tenant_name, read_group_state(state, is_cancelled=cancelled), sealed)
        for pk, group_name, tenant_name, state, sealed, cancelled in rows
        if is_visible(tenant_name)
    ]


def count_group_members(gateway: CallerGateway, ids: Iterable[int], limit: int) -> dict[int, GroupCounts]:
    """Count the groups' own members, including up to ``limit`` pending deltas of each."""
    rows = gateway.fetch("count_group_members", {"ids": array_of_integers(ids), "most": limit})
    return {int(pk): GroupCounts._make(counts) for pk, *counts in rows}


def count_group_jobs(
    gateway: CallerGateway, ids: Iterable[int], max_deltas: int, max_nested: int | None = None
) -> dict[int, JobCounts]:
    """Count the jobs of these groups and of up to ``max_nested`` nested groups of each, at any depth."""
    params = {"ids": array_of_integers(ids), "most": max_deltas, "groups": max_nested}
    return {
        int(pk): JobCounts(GroupCounts._make((*counts, is_exact and not is_partial)), members, is_sealed, is_partial)
        for pk, *counts, is_exact, members, is_sealed, is_partial in gateway.fetch("count_group_jobs", params)
    }


def count_open_members(gateway: CallerGateway, group_id: int, limit: int) -> dict[JobState, int]:
    """Count a group's unfinished jobs by state, among up to ``limit`` of them."""
    rows = gateway.fetch("count_open_members", {"group_id": group_id, "most": limit})
    return {JobState(state): int(count) for state, count in rows}


def find_first_members(gateway: CallerGateway, group_id: int, limit: int) -> list[int]:
    """Return the IDs of a group's first live and finished jobs."""
    return [int(job_id) for (job_id,) in gateway.fetch("find_first_members", {"group_id": group_id, "most": limit})]


def sample_members(gateway: CallerGateway, group_ids: Iterable[int], per_end: int, limit: int) -> dict[int, JobLabel]:
    """Return the first and last ``per_end`` live and finished members of each group, and as many dead letters."""
    rows = gateway.fetch(
        "sample_members", {"group_ids": array_of_integers(group_ids), "per_end": per_end, "most": limit}
    )
    return {pk: JobLabel(pk, JobState(state), job_type, name, None, group) for pk, state, job_type, name, group in rows}


def find_nested_groups(gateway: CallerGateway | Gateway, group_id: int, limit: int) -> list[int]:
    """Return the IDs of a group and its nested groups at any depth, up to ``limit``, in ascending order."""
    return [int(each) for (each,) in gateway.fetch("find_nested_groups", {"group_id": group_id, "most": limit})]


def find_live_members(gateway: CallerGateway, group_id: int) -> tuple[list[int], list[int]]:
    """Return the IDs of the running and of the waiting jobs in a group and its nested groups."""
    [(running, waiting)] = gateway.fetch("find_live_members", {"group_id": group_id})
    return running, waiting


def find_nested_members(
    gateway: CallerGateway, group_id: int, max_groups: int, *, max_open: int, max_dead: int
) -> tuple[list[int], list[int]]:
    """Return the IDs of some unfinished jobs and of some dead letters in a group's nested groups."""
    params = {"group_id": group_id, "groups": max_groups, "open": max_open, "dead": max_dead}
    [(unfinished, dead)] = gateway.fetch("find_nested_members", params)
    return unfinished, dead


def find_failed_members(
    gateway: CallerGateway, group_ids: Iterable[int], *, after: int, rows: int, finished_before: datetime | None = None
) -> FailedMembers:
    """Return the dead, cancelled and expired jobs among the next ``rows`` finished members of these groups.

    The scan starts after the ID ``after`` in the first group.
    """
    params = {"group_ids": array_of_integers(group_ids), "after": after, "rows": rows}
    [(last, ids)] = gateway.fetch("find_failed_members", {**params, "finished_before": finished_before})
    return FailedMembers(last and (last[0] - 1, last[1]), list(ids))


def read_edges(
    gateway: CallerGateway, ids: Iterable[int], group_ids: Iterable[int], limit: int, total: int | None = None
) -> list[EdgeDetail]:
    """Return the edges from and to these jobs, and to these groups. Each has up to ``limit`` per direction."""
    params = {"ids": array_of_integers(ids), "group_ids": array_of_integers(group_ids), "most": limit, "total": total}
    found = []
    for row in gateway.fetch("read_edges", params):
        edge = EdgeDetail(*row)
        callback = None if edge.callback is None else Callback(edge.callback)
        # Django's connections return jsonb as text.
        wanted = json.loads(edge.wanted) if isinstance(edge.wanted, str) else edge.wanted
        found.append(edge._replace(callback=callback, on_failure=OnFailure(edge.on_failure), wanted=wanted))
    return found


def describe_jobs(gateway: CallerGateway, ids: Iterable[int]) -> dict[int, JobLabel]:
    """Return the states and names of jobs by ID. Jobs that don't exist are left out."""
    rows = gateway.fetch("describe_jobs", {"ids": array_of_integers(sorted(set(ids)))})
    return {pk: JobLabel(pk, JobState(state), *rest) for pk, state, *rest in rows}


def describe_groups(gateway: CallerGateway, ids: Iterable[int]) -> dict[int, GroupLabel]:
    """Return the names, states and parent groups of run groups by ID."""
    rows = gateway.fetch("describe_groups", {"ids": array_of_integers(sorted(set(ids)))})
    return {
        pk: GroupLabel(pk, name, read_group_state(state, is_cancelled=cancelled), parent)
        for pk, name, state, parent, cancelled in rows
    }


def find_parent_results(
    gateway: CallerGateway, limit: int, *, job_id: int | None = None, group_id: int | None = None
) -> list[ParentResult]:
    """Return the results of a job's completed parents in the order of its edges, or those of a run group's members.

    A group contributes the results of its members and nested groups, up to 100 levels deep, in creation order. An error
    leaves the caller's transaction usable.
    """
    params = {"id": job_id, "group_id": group_id, "most": limit}
    return [ParentResult._make(row) for row in gateway.fetch_guarded("find_parent_results", params)]
