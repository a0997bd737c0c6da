"""Read run groups, their members and the edges between jobs. For ``operations``."""

import json
from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure
from django_pgbroker.domain.workflows.edges import Edge, GroupLabel, JobLabel
from django_pgbroker.domain.workflows.group_counts import GroupCounts
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway


class FoundGroup(NamedTuple):
    """One run group, as far as a verb must know it."""

    id: int
    name: str
    tenant: str
    state: GroupState
    is_sealed: bool


class FailedMembers(NamedTuple):
    """Finished members that can be redriven, among those looked at."""

    reached: int | None
    ids: list[int]


def find_run_groups(
    gateway: CallerGateway, *, group_id: int | None = None, name: str | None = None, tenant: str | None = None
) -> list[FoundGroup]:
    """The groups of this id or this name; several where tenants use one name.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch_guarded("find_run_groups", {"id": group_id, "name": name, "tenant": tenant})
    return [
        FoundGroup(number, called, whose, GroupState(state), sealed) for number, called, whose, state, sealed in rows
    ]


def count_group_members(gateway: CallerGateway, ids: Iterable[int], most: int) -> dict[int, GroupCounts]:
    """The counters of these groups, with up to ``most`` changes of each that are not folded into its row yet.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch("count_group_members", {"ids": array_of_integers(ids), "most": most})
    return {int(number): GroupCounts._make(counts) for number, *counts in rows}


def count_open_members(gateway: CallerGateway, group_id: int, most: int) -> dict[JobState, int]:
    """How many jobs of a group wait and run, by state, among up to ``most`` of them.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch("count_open_members", {"group_id": group_id, "most": most})
    return {JobState(state): int(count) for state, count in rows}


def find_first_members(gateway: CallerGateway, group_id: int, most: int) -> list[int]:
    """The jobs of a group with the lowest ids, live and finished.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    return [int(job_id) for (job_id,) in gateway.fetch("find_first_members", {"group_id": group_id, "most": most})]


def sample_members(gateway: CallerGateway, group_ids: Iterable[int], per_end: int, most: int) -> dict[int, JobLabel]:
    """Return the first and last ``per_end`` live and finished members of each group, and as many dead letters."""
    rows = gateway.fetch(
        "sample_members", {"group_ids": array_of_integers(group_ids), "per_end": per_end, "most": most}
    )
    return {pk: JobLabel(pk, JobState(state), job_type, name, None, group) for pk, state, job_type, name, group in rows}


def find_nested_groups(gateway: CallerGateway | Gateway, group_id: int, most: int) -> list[int]:
    """A group and up to ``most`` within it, however deep, by ascending id.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    return [int(each) for (each,) in gateway.fetch("find_nested_groups", {"group_id": group_id, "most": most})]


def find_live_members(gateway: CallerGateway, group_id: int, *, after: int, batch: int) -> list[int]:
    """The next jobs of a group that wait or run.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    params = {"group_id": group_id, "after": after, "batch": batch}
    return [int(job_id) for (job_id,) in gateway.fetch("find_live_members", params)]


def find_failed_members(
    gateway: CallerGateway, group_id: int, *, after: int, rows: int, finished_before: datetime | None = None
) -> FailedMembers:
    """The dead, cancelled and expired ones among the next ``rows`` finished jobs of a group.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    params = {"group_id": group_id, "after": after, "rows": rows, "finished_before": finished_before}
    [(reached, ids)] = gateway.fetch("find_failed_members", params)
    return FailedMembers(reached, list(ids))


def read_edges(
    gateway: CallerGateway, ids: Iterable[int], group_ids: Iterable[int], most: int, total: int | None = None
) -> list[Edge]:
    """What these jobs wait for, and what waits for them and for these groups: up to ``most`` edges of each.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    params = {"ids": array_of_integers(ids), "group_ids": array_of_integers(group_ids), "most": most, "total": total}
    found = []
    for row in gateway.fetch("read_edges", params):
        edge = Edge(*row)
        callback = None if edge.callback is None else Callback(edge.callback)
        # Django reads jsonb as text
        wanted = json.loads(edge.wanted) if isinstance(edge.wanted, str) else edge.wanted
        found.append(edge._replace(callback=callback, on_failure=OnFailure(edge.on_failure), wanted=wanted))
    return found


def describe_jobs(gateway: CallerGateway, ids: Iterable[int]) -> dict[int, JobLabel]:
    """How these jobs stand and what they are called; one that exists nowhere is missing.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch("describe_jobs", {"ids": array_of_integers(sorted(set(ids)))})
    return {number: JobLabel(number, JobState(state), *rest) for number, state, *rest in rows}


def name_groups(gateway: CallerGateway, ids: Iterable[int]) -> dict[int, GroupLabel]:
    """What these groups are called, how they stand and within which others they are.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch("name_groups", {"ids": array_of_integers(sorted(set(ids)))})
    return {number: GroupLabel(number, name, GroupState(state), parent) for number, name, state, parent in rows}
