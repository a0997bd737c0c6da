"""Store jobs that wait for others, and read what they wait for. Called by the enqueue pipeline and maintenance."""

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.options import NOT_GIVEN, Instant
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependencies import NO_LINKS, Target, TargetKind
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure
from django_pgbroker.store.arrays import array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.enqueue import write_json
from django_pgbroker.store.gateway import CallerGateway, Gateway

#: Beyond this, one lock covers all tenants. It is high because two transactions that both exceed it can deadlock.
_MAX_TENANT_LOCKS = 500

#: How ``find_parents`` numbers a signal; jobs and run groups are ``TargetKind.JOB`` and ``GROUP``.
_SIGNAL = TargetKind.SIGNAL


class HeldGroup(NamedTuple):
    """The run group that a job will be a member of: it cannot be sealed before the caller's transaction ends."""

    id: int
    name: str
    tenant: str


class FoundParent(NamedTuple):
    """How a job or a run group stands that is to be waited for.

    Args:
        kind: ``TargetKind.JOB`` or ``GROUP``.
        id: of it.
        state: a ``JobState`` or a ``GroupState``.
        tenant: whose it is.
        name: its job type, or the name of the group.
        run_group_id: of a job, where it has one; of a group, its own.
    """

    kind: TargetKind
    id: int
    state: int
    tenant: str
    name: str
    run_group_id: int | None

    @property
    def is_completed(self) -> bool:
        """Whether an edge on it is satisfied from the start."""
        return self.state == (JobState.COMPLETED if self.kind is TargetKind.JOB else GroupState.COMPLETED)

    @property
    def has_failed(self) -> bool:
        """Whether it has ended, and not well."""
        if self.kind is TargetKind.GROUP:
            return self.state == GroupState.FAILED
        return JobState(self.state).is_finished and not self.is_completed

    @property
    def has_ended(self) -> bool:
        """Whether it is completed or has failed."""
        return self.is_completed or self.has_failed

    @property
    def shown(self) -> str:
        """What it is called in messages."""
        return f"run group {self.name!r}" if self.kind is TargetKind.GROUP else f"job {self.id} ({self.name})"


class StoredEdge(NamedTuple):
    """One edge as it is stored; of the targets exactly one is given.

    Args:
        job_id, group_id, signal, wanted: what it waits for; ``wanted`` is a reference that is resolved later.
        is_satisfied: whether that has happened already.
        on_failure, deadline, callback: as in ``Edge``.
    """

    job_id: int | None = None
    group_id: int | None = None
    signal: str | None = None
    wanted: dict[str, str | None] | None = None
    is_satisfied: bool = False
    on_failure: OnFailure = OnFailure.CANCEL
    deadline: Instant = NOT_GIVEN
    callback: Callback | None = None


def find_named_parents(
    gateway: CallerGateway, tenant: str, group_id: int | None, targets: Sequence[Target]
) -> dict[Target, Target]:
    """What names stand for: each target that exists, as a job or a group by its id.

    Args:
        gateway: the caller's.
        tenant: whose names.
        group_id: of the new job, for members that are named without their group.
        targets: members, keys and groups by name.

    Raises:
        django.db.DatabaseError: as the server answered.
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
) -> HeldGroup | None:
    """Hold what a job will wait for and be a member of; read it by ``find_parents`` afterwards.

    Args:
        gateway: in a transaction.
        job_ids, group_ids: what it waits for.
        group_id: what it will be a member of.

    Returns:
        The group of the new member; ``None`` where none was asked for, or where it takes none.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    [[found, name, tenant]] = gateway.fetch(
        "lock_parents",
        {
            "job_ids": array_of_integers(job_ids),
            "group_ids": array_of_integers(group_ids),
            "group_id": group_id,
        },
    )
    return None if found is None else HeldGroup(found, name, tenant)


def find_parents(
    gateway: CallerGateway | Gateway,
    job_ids: Iterable[int],
    group_ids: Iterable[int],
    tenant: str = "",
    signals: Sequence[str] = (),
) -> tuple[dict[Target, FoundParent], frozenset[str]]:
    """How jobs and groups stand, and which signals were sent; what does not exist is left out.

    Raises:
        django.db.DatabaseError, psycopg.Error: as the server answered.
    """
    rows = gateway.fetch(
        "find_parents",
        {
            "job_ids": array_of_integers(job_ids),
            "group_ids": array_of_integers(group_ids),
            "tenant": tenant,
            "signals": array_of_texts(signals),
        },
    )
    parents = [FoundParent(TargetKind(kind), *rest) for kind, *rest in rows if kind != _SIGNAL]
    sent = frozenset(name for kind, _, _, _, name, _ in rows if kind == _SIGNAL)
    return {Target(each.kind, each.id): each for each in parents}, sent


def lock_dependencies_of_tenant(gateway: CallerGateway, tenant: str) -> None:
    """Let no other transaction of the tenant close a cycle meanwhile.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    gateway.fetch("lock_dependencies_of_tenant", {"tenant": tenant, "most": _MAX_TENANT_LOCKS})


def find_cycle(
    gateway: CallerGateway | Gateway,
    targets: Collection[Target],
    *,
    job_id: int | None = None,
    group_id: int | None = None,
) -> tuple[Target, bool] | None:
    """A target that waits for the job or its group already, and whether it is the job itself or a group that it is in.

    Raises:
        django.db.DatabaseError, psycopg.Error: as the server answered.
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

    Args:
        gateway: in the transaction that inserted the jobs and locked their parents.
        jobs: the ID, the job and its edges.
        failed: parents that have finished without satisfying an edge. A maintenance task applies their outcome.

    Raises:
        django.db.IntegrityError: a name or key is taken; the constraint says which.
    """
    edges, names, member_of = [], [], []
    for job_id, job, own_edges in jobs:
        links, tenant = job.links or NO_LINKS, job.spec.tenant
        for edge in own_edges:
            row = edge._asdict()
            row["deadline_in"], row["deadline_at"] = row.pop("deadline")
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


def _ids_of(kind: TargetKind, targets: Collection[Target]) -> str:
    return array_of_numbers(sorted(each.id for each in targets if each.kind is kind and each.id is not None))
