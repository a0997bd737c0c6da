"""Insert the plan of a workflow. One statement stores thousands of its jobs and run groups, whatever their shape."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice

from django.db import IntegrityError

from django_pgbroker.domain.errors import CyclicDependency, InvalidOption, NameTaken
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.validation import NOT_GIVEN
from django_pgbroker.domain.workflows.dependencies import NO_LINKS, Links, Target, TargetKind
from django_pgbroker.domain.workflows.plan import GENERATED_NAME, Plan, PlanGroup, PlanJob
from django_pgbroker.operations.enqueue.dependencies import check_group, check_links, scope_of
from django_pgbroker.operations.enqueue.insert import BATCH_CHARACTERS, BATCH_JOBS, refusing_taken_names
from django_pgbroker.runtime.names import create_missing_names, create_missing_tenant
from django_pgbroker.store.errors import EnqueueConflict, find_constraint
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.dependencies import (
    LockedGroup,
    StoredEdge,
    find_cycle,
    find_named_parents,
    link_jobs,
    lock_dependencies_of_tenant,
    lock_parents,
)
from django_pgbroker.store.workflows.plans import PlanBatch, insert_batch


@dataclass(slots=True)
class _Batch:
    """Consecutive nodes, which one statement inserts."""

    groups: list[PlanGroup] = field(default_factory=list)
    jobs: dict[PlanJob, NewJob] = field(default_factory=dict)


def insert_plan(gateway: CallerGateway, jobs: Sequence[NewJob], plan: Plan) -> list[int]:
    """Check and insert all of a plan or nothing, and return the IDs of its jobs."""
    batches = list(_split(jobs, plan))
    if not gateway.uses_savepoints and (refusal := _find_taken_name(gateway, plan)):
        raise refusal
    try:
        if len(batches) == 1 and not plan.open_groups and not any(_has_links(job.links) for job in jobs):
            _store_batch(gateway, plan, batches[0], is_first=True)
        else:
            with refusing_taken_names(gateway, _with_unique_names(jobs, plan)), gateway.in_one_savepoint():
                for group_id in sorted(plan.open_groups):
                    check_group(gateway, plan.tenant, group_id, lock_parents(gateway, (), (), group_id))
                for batch in batches:
                    _store_batch(gateway, plan, batch, is_first=batch is batches[0])
                _check_cycles(gateway, jobs, plan)
    except IntegrityError as error:
        if find_constraint(error) != "run_group_name_key":
            raise
        refusal = _find_taken_name(gateway, plan) if gateway.uses_savepoints else None
        raise refusal or describe_taken_name(plan.tenant, " or ".join(map(repr, _list_names(plan)))) from error
    return [job.id or 0 for job in plan.jobs]


def has_late_checks(jobs: Sequence[NewJob], plan: Plan) -> bool:
    """Return whether a part of the plan can only be checked after another is inserted."""
    has_later = any(scope_of(job) for batch in islice(_split(jobs, plan), 1, None) for job in batch.jobs.values())
    return has_later or bool(_list_joined(jobs, plan))


def describe_taken_name(tenant: str, name: str) -> NameTaken:
    """Return the error for a run group's name, which is given in quotes."""
    return NameTaken(
        f"Tenant {tenant!r} already has a run group named {name}. Choose a unique name, for example by adding the "
        "date, or get the existing group with find_group()."
    )


def _has_links(links: Links | None) -> bool:
    return links is not None and bool(links.edges or links.group_id or links.name or links.key)


def _split(jobs: Sequence[NewJob], plan: Plan) -> Iterator[_Batch]:
    batch, size, remaining = _Batch(), 0, iter(jobs)
    for node in plan.nodes:
        if len(batch.groups) + len(batch.jobs) >= BATCH_JOBS or size > BATCH_CHARACTERS:
            yield batch
            batch, size = _Batch(), 0
        if isinstance(node, PlanGroup):
            batch.groups.append(node)
        else:
            job = batch.jobs[node] = next(remaining)
            size += len(job.arguments) + len(job.headers or "")
    yield batch


def _store_batch(gateway: CallerGateway, plan: Plan, batch: _Batch, *, is_first: bool) -> None:
    own = _OwnEdges(gateway, plan, batch)
    deltas = {group: 0 for group in batch.groups if not (group.members or group.is_open)}
    if is_first:
        deltas |= {each: each.members for each in (plan.own_group, *plan.open_groups.values()) if each and each.members}
    # Results are in the order of the edges, where a job's own dependencies come first.
    later = dict.fromkeys(node for node, edges in own.edges.items() if edges and node.edges)
    waiting = [node for node in batch.jobs if node not in later]
    _insert(gateway, plan, PlanBatch(batch.groups, batch.jobs, waiting, deltas))
    if own.edges:
        linked = [(node.id or 0, _in_group(batch.jobs[node], node.parent), own.with_ids(node)) for node in own.edges]
        link_jobs(gateway, linked, own.failed)
    if later:
        _insert(gateway, plan, PlanBatch((), {}, list(later), {}))


class _OwnEdges:
    """Check the links that a batch's jobs have beside the plan, and add their dependencies to ``unmet``.

    Attributes:
        edges: Those of each job with links. Until the batch is inserted, a node of the plan has a negative ID.
        failed: The parents that have failed.
    """

    def __init__(self, gateway: CallerGateway, plan: Plan, batch: _Batch) -> None:
        self.edges: dict[PlanJob, list[StoredEdge]] = {}
        self.failed: set[Target] = set()
        self._nodes: dict[int, PlanJob | PlanGroup] = {}
        # A new group is no scope, because nothing outside the plan can refer to it.
        scopes: dict[int | None, list[PlanJob]] = {}
        own = plan.own_group and LockedGroup(plan.own_group.id or 0, plan.own_group.name, plan.tenant)
        for node, job in batch.jobs.items():
            if job.links and _has_links(job.links):
                is_added = own and job.links.edges and node.parent is plan.own_group
                scopes.setdefault(own.id if own and is_added else job.links.group_id, []).append(node)
        for group_id, nodes in scopes.items():
            jobs = [_in_group(batch.jobs[node], PlanGroup("", id=group_id)) for node in nodes]
            planned = [{name: self._refer(each) for name, each in (node.named or {}).items()} for node in nodes]
            checked = check_links(gateway, jobs, own if own and own.id == group_id else None, planned)
            self.failed |= checked.failed
            for node, result, edges in zip(nodes, checked.jobs, checked.edges, strict=True):
                job = batch.jobs[node]
                kept = self.edges[node] = [edge for edge in edges if not self._is_repeated(edge, node)]
                batch.jobs[node] = job._replace(
                    spec=job.spec._replace(unmet=result.spec.unmet - len(edges) + len(kept))
                )
                if job.links and job.links.group_id:
                    node.parent = PlanGroup("", id=job.links.group_id)

    def with_ids(self, node: PlanJob) -> list[StoredEdge]:
        """Return the edges of a job that has been inserted."""
        return [
            edge._replace(job_id=self._find_id(edge.job_id), group_id=self._find_id(edge.group_id))
            for edge in self.edges[node]
        ]

    def _refer(self, node: PlanJob | PlanGroup) -> Target:
        self._nodes[-id(node)] = node
        return Target(TargetKind.JOB if isinstance(node, PlanJob) else TargetKind.GROUP, -id(node))

    def _find_id(self, given: int | None) -> int | None:
        return self._nodes[given].id if given in self._nodes else given

    def _is_repeated(self, edge: StoredEdge, node: PlanJob) -> bool:
        """Return whether a job's own dependency is one that the plan gives it."""
        for target, on_failure, *_ in node.edges:
            edge_id = edge.job_id if isinstance(target, PlanJob) else edge.group_id
            if edge_id and edge_id in (target.id, -id(target)):
                if (edge.on_failure, edge.deadline) != (on_failure, NOT_GIVEN):
                    raise InvalidOption(
                        "depends_on lists the previous step with another policy or a deadline. Remove it there."
                    )
                return True
        return False


def _in_group(job: NewJob, group: PlanGroup | None) -> NewJob:
    return job._replace(links=(job.links or NO_LINKS)._replace(group_id=group.id)) if group else job


def _insert(gateway: CallerGateway, plan: Plan, batch: PlanBatch) -> None:
    if insert_batch(gateway, plan, batch):
        return
    if batch.jobs:
        create_missing_names(gateway, {job.spec for job in batch.jobs.values()})
    else:
        create_missing_tenant(gateway, plan.tenant)
    if not insert_batch(gateway, plan, batch):
        raise EnqueueConflict(
            "This transaction took its snapshot before the workflow's tenant, queues and job types existed. Roll back "
            "and retry the transaction."
        )


def _list_joined(jobs: Sequence[NewJob], plan: Plan) -> set[int]:
    """Return the existing run groups that gain members, if a job of the plan could be waiting for them."""
    links = [job.links for job in jobs if job.links]
    if not any(edge.target.kind is not TargetKind.SIGNAL for each in links for edge in each.edges):
        return set()
    ids = {*plan.open_groups, plan.own_group and plan.own_group.id, *(each.group_id for each in links)}
    return {each for each in ids if each}


def _check_cycles(gateway: CallerGateway, jobs: Sequence[NewJob], plan: Plan) -> None:
    """Reject a plan in which a new member of an existing run group waits for that group."""
    if not (joined := _list_joined(jobs, plan)):
        return
    lock_dependencies_of_tenant(gateway, plan.tenant)
    for group_id in sorted(joined):
        members = [
            Target(TargetKind.JOB if isinstance(node, PlanJob) else TargetKind.GROUP, node.id)
            for node in plan.nodes
            if node.parent and node.parent.id == group_id
        ]
        if find_cycle(gateway, members, group_id=group_id):
            raise CyclicDependency(
                f"A new member of run group {group_id} depends on this group directly or indirectly, so neither would "
                "ever finish. Remove the dependency or enqueue the job outside the group."
            )


def _with_unique_names(jobs: Sequence[NewJob], plan: Plan) -> list[NewJob]:
    """Return the jobs whose names can be taken. A new run group gets a negative ID, which no stored name has."""
    named = [(job, node.parent) for job, node in zip(jobs, plan.jobs, strict=True) if _has_links(job.links)]
    return [_in_group(job, group and PlanGroup("", id=group.id or -id(group))) for job, group in named]


def _list_names(plan: Plan) -> list[str]:
    groups = (node for node in plan.nodes if isinstance(node, PlanGroup))
    return [group.name for group in groups if not GENERATED_NAME.fullmatch(group.name)]


def _find_taken_name(gateway: CallerGateway, plan: Plan) -> NameTaken | None:
    targets = [Target(TargetKind.GROUP_NAME, name=name) for name in _list_names(plan)]
    taken = find_named_parents(gateway, plan.tenant, None, targets) if targets else {}
    for target in targets:
        if target in taken:
            return describe_taken_name(plan.tenant, repr(target.name))
        taken[target] = target
    return None
