"""Insert the nodes of a workflow's plan, and find what a running member has added to its run group."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.workflows.plan import GroupSpec, Plan, PlanGroup, PlanJob
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.enqueue import write_batch, write_json
from django_pgbroker.store.gateway import CallerGateway


class PlanBatch(NamedTuple):
    """The part of a plan that one statement stores.

    Args:
        jobs: The new jobs. Their ``unmet`` includes the edges in the plan.
        waiting: The jobs, new or stored, whose edges in the plan are to be stored.
        deltas: The changes to the member counts of groups. A delta of 0 gets an empty group evaluated.
    """

    groups: Sequence[PlanGroup]
    jobs: Mapping[PlanJob, NewJob]
    waiting: Sequence[PlanJob]
    deltas: Mapping[PlanGroup, int]


def insert_batch(gateway: CallerGateway, plan: Plan, batch: PlanBatch) -> bool:
    """Store a batch, and set the IDs of its nodes. Return ``False``, and store nothing, if a name doesn't exist.

    Raises:
        django.db.IntegrityError: The tenant already has a group with one of the names.
    """
    # A node that has no ID yet is referred to by its negative position among the batch's groups or jobs.
    new: dict[PlanJob | PlanGroup | None, int] = {group: -number for number, group in enumerate(batch.groups, 1)}
    new.update((job, -number) for number, job in enumerate(batch.jobs, 1))

    def refer(node: PlanJob | PlanGroup | None) -> int:
        return 0 if node is None else node.id or new[node]

    groups = [
        {
            "name": spec.name, "policy": spec.completion.policy, "threshold": spec.completion.threshold,
            "fails_when_empty": spec.fails_when_empty, "created_by": spec.created_by, "is_chain": spec.is_chain,
            "parent_ref": refer(group.parent), "members": group.members, "earlier": plan.rank - group.rank,
        } | (_write_opening(spec) if spec.is_open else {})
        for group in batch.groups
        if (spec := group.spec)
    ]  # fmt: skip
    edges = [
        {
            "child_ref": refer(job), "job_ref" if type(target) is PlanJob else "group_ref": refer(target),
            "on_failure": on_failure, "callback": callback, "addition": addition,
        }
        for job in batch.waiting
        for target, on_failure, callback, addition in job.edges
    ]  # fmt: skip
    deltas = [{"group_ref": refer(group), "members": members} for group, members in batch.deltas.items()]
    params = write_batch([*batch.jobs.values()]) | {
        "tenant": plan.tenant,
        "group_refs": array_of_integers([refer(job.parent) for job in batch.jobs]),
        "offsets": array_of_integers([plan.rank - job.rank for job in batch.jobs]),
        "groups": write_json(groups) if groups else None,
        "edges": write_json(edges) if edges else None,
        "deltas": write_json(deltas) if deltas else None,
    }
    [(ids,)] = gateway.fetch_guarded("insert_workflow", params)
    if ids is None:
        return False
    nodes: list[PlanJob | PlanGroup] = [*batch.groups, *batch.jobs]
    for node, node_id in zip(nodes, ids, strict=True):
        node.id = node_id
    return True


def _write_opening(spec: GroupSpec) -> dict[str, object]:
    return {"seal_in": spec.seal_by.seconds, "seal_at": spec.seal_by.at, "at_deadline": spec.at_deadline}


class LockedMember(NamedTuple):
    """A running job, and the run group that it adds to."""

    is_cancelled: bool
    group_id: int
    group_name: str


def lock_member(gateway: CallerGateway, job_id: int, lease_token: int) -> LockedMember | None:
    """Keep a job from finishing until the transaction ends. Return ``None`` if its claim has ended."""
    rows = gateway.fetch("lock_member", {"id": job_id, "token": lease_token})
    return LockedMember._make(rows[0]) if rows else None


def find_additions(gateway: CallerGateway, job_id: int) -> dict[str, int]:
    """Return how often a job has added each step, by the step's hash."""
    return {addition: count for addition, count in gateway.fetch("find_additions", {"id": job_id})}  # noqa: C416
