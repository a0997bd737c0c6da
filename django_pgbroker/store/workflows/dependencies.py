"""Create dependencies: find and lock parents, detect cycles, store edges and resolve deferred ones."""

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import NOT_GIVEN, TimeSpec
from django_pgbroker.domain.workflows.dependencies import NO_LINKS, Target, TargetKind
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure
from django_pgbroker.store.arrays import array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.enqueue import write_json
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.workflows.deadlines import deadline_phase

#: Beyond this, one lock covers all tenants. It is high because two transactions that both exceed it can deadlock.
_MAX_TENANT_LOCKS = 500


class LockedGroup(NamedTuple):
    """The run group of a new job. It can't be sealed before the caller's transaction ends."""

    id: int
    name: str
    tenant: str


class FoundParent(NamedTuple):
    """A job or run group that a job will depend on.

    Args:
        kind: ``TargetKind.JOB`` or ``GROUP``.
        state: A ``JobState`` or a ``GroupState``.
        name: The job type or the group's name.
        run_group_id: A job's run group, if it has one, or a group's own ID.
    """

    kind: TargetKind
    id: int
    state: int
    tenant: str
    name: str
    run_group_id: int | None

    @property
    def is_completed(self) -> bool:
        """Whether a dependency on this parent is already satisfied."""
        return self.state == (JobState.COMPLETED if self.kind is TargetKind.JOB else GroupState.COMPLETED)

    @property
    def has_failed(self) -> bool:
        if self.kind is TargetKind.GROUP:
            return self.state == GroupState.FAILED
        return JobState(self.state).is_finished and not self.is_completed

    @property
    def has_ended(self) -> bool:
        return self.is_completed or self.has_failed

    @property
    def label(self) -> str:
        """The parent's name in messages."""
        return f"run group {self.name!r}" if self.kind is TargetKind.GROUP else f"job {self.id} ({self.name})"


class StoredEdge(NamedTuple):
    """An edge to insert. Exactly one of ``job_id``, ``group_id``, ``signal`` and ``wanted`` is set.

    ``wanted`` is a deferred reference, which is resolved later.
    """

    job_id: int | None = None
    group_id: int | None = None
    signal: str | None = None
    wanted: dict[str, str | None] | None = None
    is_satisfied: bool = False
    on_failure: OnFailure = OnFailure.CANCEL
    deadline: TimeSpec = NOT_GIVEN
    callback: Callback | None = None


def find_named_parents(
    gateway: CallerGateway, tenant: str, group_id: int | None, targets: Sequence[Target]
) -> dict[Target, Target]:
    """Map targets given by member name, key or group name to targets with an ID. Missing ones are left out.

    ``group_id`` is the new job's run group, which is used for a member that is named without its group.
    """
    params = {
        "tenant": tenant,
        "group_id": group_id,
        "kinds": array_of_integers(each.kind for each in targets),
        "names": array_of_texts(each.name for each in targets),
        "groups": array_of_texts(each.group for each in targets),
    }
    return {
        targets[position - 1]: Target(TargetKind.GROUP if kind == TargetKind.GROUP_NAME else TargetKind.JOB, found)
        for position, kind, found in gateway.fetch("find_named_parents", params)
    }


def lock_parents(
    gateway: CallerGateway, job_ids: Iterable[int], group_ids: Iterable[int], group_id: int | None
) -> LockedGroup | None:
    """Lock a new job's parents and its run group ``group_id``. Read the parents with ``find_parents()`` afterwards.

    Call this in a transaction. Return the run group, or ``None`` if there is none or it accepts no new members.
    """
    [[found, name, tenant]] = gateway.fetch(
        "lock_parents",
        {
            "job_ids": array_of_integers(job_ids),
            "group_ids": array_of_integers(group_ids),
            "group_id": group_id,
        },
    )
    return None if found is None else LockedGroup(found, name, tenant)


def find_parents(
    gateway: CallerGateway | Gateway,
    job_ids: Iterable[int],
    group_ids: Iterable[int],
    tenant: str = "",
    signals: Sequence[str] = (),
) -> tuple[dict[Target, FoundParent], frozenset[str]]:
    """Return the parent jobs and groups that exist, and the names of the signals that were sent."""
    rows = gateway.fetch(
        "find_parents",
        {
            "job_ids": array_of_integers(job_ids),
            "group_ids": array_of_integers(group_ids),
            "tenant": tenant,
            "signals": array_of_texts(signals),
        },
    )
    parents = [FoundParent(TargetKind(kind), *rest) for kind, *rest in rows if kind != TargetKind.SIGNAL]
    sent = frozenset(name for kind, _, _, _, name, _ in rows if kind == TargetKind.SIGNAL)
    return {Target(each.kind, each.id): each for each in parents}, sent


def lock_dependencies_of_tenant(gateway: CallerGateway, tenant: str) -> None:
    """Keep other transactions of the tenant from creating a dependency cycle until this one ends."""
    gateway.fetch("lock_dependencies_of_tenant", {"tenant": tenant, "most": _MAX_TENANT_LOCKS})


def find_cycle(
    gateway: CallerGateway | Gateway,
    targets: Collection[Target],
    *,
    job_id: int | None = None,
    group_id: int | None = None,
) -> tuple[Target, bool] | None:
    """Return a target that already depends on the job or its group, or ``None``.

    The second item is whether the target is the job itself or a group that contains it.
    """
    rows = gateway.fetch(
        "find_cycle",
        {
            "job_id": job_id,
            "group_id": group_id,
            "target_job_ids": _ids_of(TargetKind.JOB, targets),
            "target_group_ids": _ids_of(TargetKind.GROUP, targets),
        },
    )
    for found_job, found_group, is_own in rows:
        if found_job is not None:
            return Target(TargetKind.JOB, found_job), is_own
        return Target(TargetKind.GROUP, found_group), is_own
    return None


def link_jobs(
    gateway: CallerGateway, jobs: Iterable[tuple[int, NewJob, Sequence[StoredEdge]]], failed: Collection[Target]
) -> None:
    """Store the dependencies, names and run group memberships of new jobs.

    Call this in the transaction that inserted the jobs and locked their parents.

    Args:
        jobs: The ID, the job and its edges.
        failed: Parents that have finished without satisfying an edge. A maintenance task applies their outcome.

    Raises:
        django.db.IntegrityError: A name or key is taken. The constraint shows which.
    """
    edges, names, member_of = [], [], []
    for job_id, job, own_edges in jobs:
        links, tenant = job.links or NO_LINKS, job.spec.tenant
        phase = _find_first_phase(job, own_edges)
        for edge in own_edges:
            row = edge._asdict()
            row["deadline_in"], row["deadline_at"] = row.pop("deadline")
            row["is_started"] = deadline_phase(edge.deadline, edge.signal) <= phase
            edges.append({**row, "child_id": job_id, "tenant": tenant})
        for group_id, name in ((links.group_id, links.name), (None, links.key)):
            if name is not None:
                names.append({"job_id": job_id, "tenant": tenant, "group_id": group_id, "name": name})
        if links.group_id is not None:
            member_of.append(links.group_id)
    params = {
        "edges": write_json(edges),
        "names": write_json(names),
        "member_of": array_of_integers(member_of),
        "failed_job_ids": _ids_of(TargetKind.JOB, failed),
        "failed_group_ids": _ids_of(TargetKind.GROUP, failed),
    }
    gateway.execute("link_jobs", params)


def _find_first_phase(job: NewJob, edges: Sequence[StoredEdge]) -> int:
    """Return the earliest phase that a new job waits for. ``unmet`` also counts edges that are stored separately."""
    phases = [deadline_phase(edge.deadline, edge.signal) for edge in edges if not edge.is_satisfied]
    return 0 if job.spec.unmet > len(phases) else min(phases, default=0)


def _ids_of(kind: TargetKind, targets: Collection[Target]) -> str:
    return array_of_numbers(sorted(each.id for each in targets if each.kind is kind and each.id is not None))


class ResolvableEdge(NamedTuple):
    """A deferred dependency whose target now exists.

    Args:
        id: The edge's ID.
        job_id: The dependent job.
        group_id: That job's run group, if it has one.
    """

    id: int
    job_id: int
    tenant: str
    group_id: int | None
    target: Target


class ResolvableEdges(NamedTuple):
    """The resolvable edges, and the ID of the last edge that was checked, or ``None`` if there was none."""

    edges: list[ResolvableEdge]
    last: int | None


def find_resolvable_edges(gateway: Gateway, after: int, batch: int) -> ResolvableEdges:
    """Check the next ``batch`` deferred edges after the ID ``after``."""
    *rows, (last, *_) = gateway.fetch("find_resolvable_edges", {"after": after, "batch": batch})
    edges = [
        ResolvableEdge(
            edge_id,
            job_id,
            tenant,
            group_id,
            Target(TargetKind.GROUP, found_group) if found_job is None else Target(TargetKind.JOB, found_job),
        )
        for edge_id, job_id, tenant, group_id, found_job, found_group in rows
    ]
    return ResolvableEdges(edges, last)


def try_lock_dependencies_of_tenant(gateway: Gateway, tenant: str) -> bool:
    """Try to take the lock of ``lock_dependencies_of_tenant()`` without waiting. Return whether it was free."""
    return bool(gateway.fetch_one("try_lock_dependencies_of_tenant", {"tenant": tenant})[0])


def try_lock_parents(gateway: Gateway, job_ids: Collection[int], group_ids: Collection[int]) -> frozenset[Target]:
    """Lock live jobs and groups so that they can't finish, and return them. Locked rows are skipped."""
    params = {"job_ids": array_of_integers(job_ids), "group_ids": array_of_integers(group_ids)}
    return frozenset(Target(TargetKind(kind), found) for kind, found in gateway.fetch("try_lock_parents", params))


def resolve_edge(gateway: Gateway, edge_id: int, target: Target, *, has_ended: bool) -> bool | None:
    """Point a deferred edge at its target, which the transaction must have locked.

    If ``has_ended`` is set, a dependency update is added for the target.

    Returns:
        Whether the job already has an edge to this target, in which case the caller must satisfy this one. ``None`` if
        the edge is locked or gone.
    """
    rows = gateway.fetch(
        "resolve_edge",
        {
            "id": edge_id,
            "job_id": target.id if target.kind is TargetKind.JOB else None,
            "run_group_id": target.id if target.kind is TargetKind.GROUP else None,
            "has_ended": has_ended,
        },
    )
    return bool(rows[0][0]) if rows else None


def reject_edge(gateway: Gateway, edge_id: int, reason: str) -> bool:
    """Expire an edge's deadline, with a reason. Return ``False`` if the edge is locked or gone."""
    return bool(gateway.fetch("reject_edge", {"id": edge_id, "reason": reason}))
