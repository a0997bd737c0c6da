"""Store a job that waits for others, is a member of a run group or has a name. Called by enqueue for those alone."""

import json
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from django.db import IntegrityError

from django_pgbroker.domain.errors import (
    AmbiguousDependency,
    CyclicDependency,
    ForeignDependency,
    GroupNotFound,
    GroupSealed,
    MissingDependency,
    NameTaken,
    SelfDependency,
)
from django_pgbroker.domain.job_spec import JobSpec
from django_pgbroker.domain.workflows.dependencies import Edge, Links, Target, TargetKind, unite_edges
from django_pgbroker.operations.databases import is_same_database
from django_pgbroker.runtime.new_names import create_missing_names
from django_pgbroker.store.errors import EnqueueConflict, find_constraint
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.linked_jobs import (
    FoundParent,
    HeldGroup,
    StoredEdge,
    enqueue_linked_job,
    find_cycle,
    find_named_parents,
    find_parents,
    lock_dependencies_of_tenant,
    lock_parents,
    lock_signals_to_wait,
)
from django_pgbroker.store.workflows.run_groups import find_run_group

_NAMED = (TargetKind.MEMBER, TargetKind.KEY, TargetKind.GROUP_NAME)


class _Ties(NamedTuple):
    """What a job waits for, as it is stored, and the parents whose ending is still to be told to it."""

    edges: list[StoredEdge]
    untold: list[Target]


def store_linked_job(gateway: CallerGateway, spec: JobSpec, arguments: str, headers: str | None, links: Links) -> int:
    """Store a job with all its ties, or nothing, and return its id.

    Args:
        gateway: the caller's; without a transaction of the caller this has one of its own.
        spec, arguments, headers: the job.
        links: what ties it to others.

    Raises:
        DependencyRefused: what it is tied to does not exist or refuses it; the caller's transaction goes on.
        EnqueueConflict: a concurrent transaction is in the way.
        django.db.DatabaseError: as the server answered.
    """
    _check_databases(gateway.alias, links)
    try:
        with gateway.all_or_nothing():
            ties = _tie(gateway, spec.tenant, links)
            stored = enqueue_linked_job(gateway, spec, arguments, headers, links, ties.edges, ties.untold)
            if stored is None:
                create_missing_names(gateway, spec)
                stored = enqueue_linked_job(gateway, spec, arguments, headers, links, ties.edges, ties.untold)
            if stored is None:
                raise EnqueueConflict(describe_new_names(spec))
            return stored.id
    except IntegrityError as error:
        refusal = _explain_name(gateway, find_constraint(error), spec.tenant, links)
        if refusal is None:
            raise
        raise refusal from error


def describe_new_names(spec: JobSpec) -> str:
    """What to say when names that have just been created are not seen."""
    return (
        f"Queue {spec.queue!r}, job type {spec.job_type!r} or tenant {spec.tenant!r} was created after this "
        "transaction took its snapshot. Roll back and retry the transaction."
    )


def _check_databases(alias: str, links: Links) -> None:
    for what, other in [("its run group", links.using), *((str(each.target), each.using) for each in links.edges)]:
        if other is not None and not is_same_database(alias, other):
            raise ForeignDependency(
                f"The job would be stored in database {alias!r}, but {what} is in {other!r}. Pass using={other!r} or "
                "keep both in the same database."
            )


def _tie(gateway: CallerGateway, tenant: str, links: Links) -> _Ties:
    """Hold and check what a job waits for; what is found stays so until the caller's transaction ends."""
    edges = _resolve(gateway, tenant, links)
    targets = [edge.target for edge in edges]
    job_ids = [each.id for each in targets if each.kind is TargetKind.JOB and each.id is not None]
    group_ids = [each.id for each in targets if each.kind is TargetKind.GROUP and each.id is not None]
    signals = [each.name for each in targets if each.kind is TargetKind.SIGNAL and each.name is not None]
    if links.group_id in group_ids:
        raise SelfDependency(
            f"A member of run group {links.group_id} cannot depend on its own group, because the group would never "
            "finish."
        )
    if signals:
        lock_signals_to_wait(gateway, tenant, signals)
    held = None
    if job_ids or group_ids or links.group_id is not None:
        held = lock_parents(gateway, job_ids, group_ids, links.group_id)
    if links.group_id is not None:
        held = _check_group(gateway, tenant, links.group_id, held)
    parents: dict[Target, FoundParent] = {}
    sent: frozenset[str] = frozenset()
    if job_ids or group_ids or signals:
        parents, sent = find_parents(gateway, job_ids, group_ids, tenant, signals)
    for edge in edges:
        _check_parent(edge, parents, tenant)
    open_parents = [each for each in parents.values() if not each.is_completed]
    if held is not None:
        _check_cycle(gateway, held, open_parents)
    # whether the one ending that such an edge waits for has come is for the settler to say
    completed = [edge.target for edge in edges if edge.callback is not None and parents[edge.target].is_completed]
    return _Ties(
        [_store_edge(edge, parents, sent, held) for edge in edges],
        [Target(each.kind, each.id) for each in open_parents if each.has_failed] + completed,
    )


def _resolve(gateway: CallerGateway, tenant: str, links: Links) -> tuple[Edge, ...]:
    """The edges with jobs and groups by their ids; of those that are deferred, what does not exist yet stays a name."""
    meanings = {edge.target: list(_read_meanings(edge.target, links.group_id)) for edge in links.edges}
    wanted = list(dict.fromkeys(meaning for each in meanings.values() for meaning in each))
    if not wanted:
        return unite_edges(links.edges)
    known = find_named_parents(gateway, tenant, links.group_id, wanted)
    resolved = []
    for edge in links.edges:
        found = [meaning for meaning in meanings[edge.target] if meaning in known]
        if len(found) > 1:
            raise AmbiguousDependency(_explain_ambiguity(edge.target, found))
        if found:
            resolved.append(edge._replace(target=known[found[0]], is_deferred=False))
        elif edge.is_deferred or not meanings[edge.target]:
            resolved.append(edge)
        else:
            raise MissingDependency(_explain_missing(edge.target, tenant))
    return unite_edges(resolved)


def _read_meanings(target: Target, group_id: int | None) -> Iterable[Target]:
    """What a name may stand for; nothing for what is no name."""
    if target.kind in _NAMED:
        yield target
    elif target.kind is TargetKind.TEXT:
        if group_id is not None:
            yield Target(TargetKind.MEMBER, name=target.name)
        yield Target(TargetKind.KEY, name=target.name)
        yield Target(TargetKind.GROUP_NAME, name=target.name)


def _explain_ambiguity(target: Target, meanings: Sequence[Target]) -> str:
    references = {
        TargetKind.MEMBER: {"kind": "job", "name": target.name},
        TargetKind.KEY: {"kind": "job", "key": target.name},
        TargetKind.GROUP_NAME: {"kind": "group", "name": target.name},
    }
    listed = " or ".join(f"{references[each.kind]} for {each}" for each in meanings)
    return f"The name {target} in depends_on is ambiguous. Use the reference for the one you mean: {listed}."


def _explain_missing(target: Target, tenant: str) -> str:
    return (
        f"depends_on refers to {target}, which does not exist in tenant {tenant!r}. Enqueue it first. If it will be "
        "enqueued later, wrap a reference in Dependency(..., deferred=True, deadline=...)."
    )


def _check_group(gateway: CallerGateway, tenant: str, group_id: int, held: HeldGroup | None) -> HeldGroup:
    if held is None:
        found = find_run_group(gateway, group_id=group_id)
        if found is None:
            raise GroupNotFound(
                f"Run group {group_id} does not exist. It was never committed or has been deleted by retention."
            )
        if found.sealed_at is None:
            raise GroupSealed(
                f"Run group {found.name!r} no longer accepts members because it was due to be sealed by "
                f"{found.seal_by}."
            )
        raise GroupSealed(
            f"Run group {found.name!r} was sealed at {found.sealed_at} and no longer accepts members. Add members "
            "before sealing it, or create another group."
        )
    if held.tenant != tenant:
        raise ForeignDependency(
            f"Run group {held.name!r} belongs to tenant {held.tenant!r}, but the job belongs to {tenant!r}. Pass "
            f"tenant={held.tenant!r}."
        )
    return held


def _check_parent(edge: Edge, parents: dict[Target, FoundParent], tenant: str) -> None:
    if edge.target.kind not in {TargetKind.JOB, TargetKind.GROUP}:
        return
    found = parents.get(edge.target)
    if found is None:
        raise MissingDependency(
            f"depends_on refers to {edge.target}, which does not exist. It was never committed or has been deleted by "
            "retention. If it has already completed, remove the dependency."
        )
    if found.tenant != tenant:
        raise ForeignDependency(
            f"depends_on refers to {found.shown}, which belongs to tenant {found.tenant!r}, but the job belongs to "
            f"{tenant!r}. Dependencies cannot cross tenants."
        )


def _check_cycle(gateway: CallerGateway, own: HeldGroup, parents: Iterable[FoundParent]) -> None:
    """Edges on jobs lead to lower ids, so that a cycle needs a group: one whose member waits for what waits for it."""
    outside = {Target(each.kind, each.id): each for each in parents if each.run_group_id != own.id}
    if not outside:
        return
    lock_dependencies_of_tenant(gateway, own.tenant)
    closing = find_cycle(gateway, outside.keys(), group_id=own.id)
    if closing is None:
        return
    target, is_own = closing
    culprit = outside[target].shown
    if is_own:
        raise SelfDependency(
            f"A member of run group {own.name!r} cannot depend on {culprit}, which contains this group. Neither would "
            "ever finish."
        )
    raise CyclicDependency(
        f"A member of run group {own.name!r} cannot depend on {culprit}, which already depends on this group directly "
        "or indirectly. Remove the dependency or enqueue the job outside the group."
    )


def _store_edge(
    edge: Edge, parents: dict[Target, FoundParent], sent: frozenset[str], own: HeldGroup | None
) -> StoredEdge:
    target = edge.target
    stored = StoredEdge(on_failure=edge.on_failure, deadline=edge.deadline, callback=edge.callback)
    match target.kind:
        case TargetKind.JOB:
            return stored._replace(job_id=target.id, is_satisfied=parents[target].is_completed)
        case TargetKind.GROUP:
            # a callback is told of one ending alone
            is_satisfied = edge.callback is None and parents[target].is_completed
            return stored._replace(group_id=target.id, is_satisfied=is_satisfied)
        case TargetKind.SIGNAL:
            return stored._replace(signal=target.name, is_satisfied=target.name in sent)
        case TargetKind.KEY:
            wanted = {"kind": "job", "key": target.name}
        case TargetKind.MEMBER:
            wanted = {"kind": "job", "group": target.group or (own.name if own else None), "name": target.name}
        case _:
            wanted = {"kind": "group", "name": target.name}
    return stored._replace(wanted=json.dumps(wanted, ensure_ascii=False))


def _explain_name(gateway: CallerGateway, constraint: str | None, tenant: str, links: Links) -> NameTaken | None:
    if constraint == "job_name_member":
        target, what = Target(TargetKind.MEMBER, name=links.name), f"The name {links.name!r} in this run group"
    elif constraint == "job_name_key":
        target, what = Target(TargetKind.KEY, name=links.key), f"The key {links.key!r} in tenant {tenant!r}"
    else:
        return None
    found = find_named_parents(gateway, tenant, links.group_id, [target])
    whose = f"job {found[target].id}" if found else "another job"
    return NameTaken(f"{what} is already used by {whose}. Choose a different one or use the existing job.")
