"""Lock and check the dependencies and the run group of new jobs, before they are inserted."""

from collections import ChainMap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from django_pgbroker.domain.errors import (
    AmbiguousDependency,
    CyclicDependency,
    ForeignDependency,
    GroupNotFound,
    GroupSealed,
    MissingDependency,
    NameTaken,
    PgbrokerError,
    SelfDependency,
)
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.workflows.dependencies import (
    NO_LINKS,
    Edge,
    Links,
    Target,
    TargetKind,
    deduplicate_edges,
    list_candidates,
)
from django_pgbroker.operations.databases import is_same_database
from django_pgbroker.operations.workflows.signal_locks import lock_signals
from django_pgbroker.store.errors import EnqueueConflict
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.dependencies import (
    FoundParent,
    LockedGroup,
    StoredEdge,
    find_cycle,
    find_named_parents,
    find_parents,
    lock_dependencies_of_tenant,
    lock_parents,
)
from django_pgbroker.store.workflows.run_groups import find_run_group
from django_pgbroker.tenancy import is_visible


class CheckedBatch(NamedTuple):
    """A batch that is ready to be inserted.

    Attributes:
        jobs: The jobs, with their run group and their number of unmet dependencies.
        edges: The edges of each job.
        failed: Parents that have finished and whose outcome is still to be applied to the edges.
    """

    jobs: list[NewJob]
    edges: list[list[StoredEdge]]
    failed: set[Target]


def scope_of(job: NewJob) -> tuple[str, int | None] | None:
    """Return the tenant and run group that a job's links are checked in, or ``None`` if there is nothing to check."""
    links = job.links
    if links is None or not (links.edges or links.group_id):
        return None
    return job.spec.tenant, links.group_id


def check_links(
    gateway: CallerGateway,
    batch: Sequence[NewJob],
    own: LockedGroup | None = None,
    planned: Sequence[dict[Target, Target]] = (),
) -> CheckedBatch:
    """Check jobs that share one scope. The locks keep the checks valid until the caller's transaction ends.

    Args:
        own: The jobs' run group, if the caller knows that it can't finish meanwhile. It may then be sealed.
        planned: For each job, the names of jobs and groups that the same call inserts. Their IDs are negative.

    Raises:
        DependencyRefused: A dependency or the run group does not exist or rejects a job.
    """
    result = CheckedBatch(list(batch), [[] for _ in batch], set())
    linked = {position: job for position, job in enumerate(batch) if scope_of(job)}
    if not linked:
        return result
    first = next(iter(linked.values()))
    tenant, group_id = first.spec.tenant, (first.links or NO_LINKS).group_id
    edges = _resolve_all(gateway, tenant, group_id, linked, planned)
    with _setting_error_index(first):
        targets = {edge.target for own_edges in edges.values() for edge in own_edges if not _is_planned(edge)}
        locked, parents, sent = _lock(gateway, tenant, None if own else group_id, targets)
    locked = locked or own
    checked: set[Target] = set()
    for position, job in linked.items():
        own_edges = edges[position]
        with _setting_error_index(job):
            for edge in own_edges:
                _check_parent(edge, parents, tenant)
            found = {edge.target: parents[edge.target] for edge in own_edges if edge.target in parents}
            if locked is not None:
                _check_cycle(
                    gateway, locked, [found[each] for each in found.keys() - checked if not found[each].is_completed]
                )
        checked |= found.keys()
        result.failed.update(target for target, parent in found.items() if parent.has_failed)
        # A callback waits for one specific outcome, so maintenance decides it even if the group has completed.
        result.failed.update(
            edge.target for edge in own_edges if edge.callback is not None and found[edge.target].has_ended
        )
        stored = result.edges[position] = [_store_edge(edge, parents, sent, locked) for edge in own_edges]
        unmet = job.spec.unmet + sum(not edge.is_satisfied for edge in stored)
        result.jobs[position] = job._replace(spec=job.spec._replace(run_group_id=group_id, unmet=unmet))
    return result


@contextmanager
def _setting_error_index(job: NewJob) -> Iterator[None]:
    try:
        yield
    except PgbrokerError as error:
        error.index = job.item
        raise


def _check_databases(alias: str, links: Links) -> None:
    for subject, other in [("its run group", links.using), *((str(each.target), each.using) for each in links.edges)]:
        if other is not None and not is_same_database(alias, other):
            raise ForeignDependency(
                f"The job would be stored in database {alias!r}, but {subject} is in {other!r}. Dependencies can't "
                f"span databases. Use a queue in {other!r} and pass using={other!r}."
            )


def _lock(
    gateway: CallerGateway, tenant: str, group_id: int | None, targets: set[Target]
) -> tuple[LockedGroup | None, dict[Target, FoundParent], frozenset[str]]:
    """Lock the run group and the targets, then return the group, the parents and the signals already sent."""
    job_ids = [each.id for each in targets if each.kind is TargetKind.JOB and each.id is not None]
    group_ids = [each.id for each in targets if each.kind is TargetKind.GROUP and each.id is not None]
    signals = [each.name for each in targets if each.kind is TargetKind.SIGNAL and each.name is not None]
    if signals:
        lock_signals(gateway, tenant, signals, is_sending=False)
    locked = None
    if job_ids or group_ids or group_id is not None:
        locked = lock_parents(gateway, job_ids, group_ids, group_id)
    if group_id is not None:
        locked = check_group(gateway, tenant, group_id, locked)
    if job_ids or group_ids or signals:
        return locked, *find_parents(gateway, job_ids, group_ids, tenant, signals)
    return locked, {}, frozenset()


def _resolve_all(
    gateway: CallerGateway,
    tenant: str,
    group_id: int | None,
    jobs: Mapping[int, NewJob],
    planned: Sequence[dict[Target, Target]],
) -> dict[int, tuple[Edge, ...]]:
    """Return each job's edges with names replaced by IDs. A deferred name that does not exist yet stays a name."""
    targets = {edge.target for job in jobs.values() for edge in (job.links or NO_LINKS).edges}
    wanted = list({candidate for target in targets for candidate in list_candidates(target)})
    known = find_named_parents(gateway, tenant, group_id, wanted) if wanted else {}
    resolved = {}
    for position, job in jobs.items():
        links = job.links or NO_LINKS
        with _setting_error_index(job):
            _check_databases(gateway.alias, links)
            names = ChainMap(planned[position], known) if planned else known
            resolved[position] = deduplicate_edges(_resolve(edge, names, tenant, group_id) for edge in links.edges)
    return resolved


def _resolve(edge: Edge, known: Mapping[Target, Target], tenant: str, group_id: int | None) -> Edge:
    candidates = list_candidates(edge.target)
    found = [candidate for candidate in candidates if candidate in known]
    if len(found) > 1:
        raise AmbiguousDependency(_explain_ambiguity(edge.target, found))
    if found:
        edge = edge._replace(target=known[found[0]], is_deferred=False)
    elif candidates and not edge.is_deferred:
        raise MissingDependency(_explain_missing(edge.target, tenant))
    if edge.target == Target(TargetKind.GROUP, group_id):
        raise SelfDependency(
            f"A member of run group {group_id} cannot depend on its own group, because the group would never finish."
        )
    return edge


def _explain_ambiguity(target: Target, candidates: Sequence[Target]) -> str:
    references = {
        TargetKind.MEMBER: {"kind": "job", "name": target.name},
        TargetKind.KEY: {"kind": "job", "key": target.name},
        TargetKind.GROUP_NAME: {"kind": "group", "name": target.name},
    }
    listed = " or ".join(f"{references[each.kind]} for {each}" for each in candidates)
    return f"The name {target} in depends_on is ambiguous. Use the reference for the one you mean: {listed}."


def _explain_missing(target: Target, tenant: str) -> str:
    return (
        f"depends_on refers to {target}, which does not exist in tenant {tenant!r}. Enqueue it first. If it will be "
        "enqueued later, wrap a reference in Dependency(..., deferred=True, deadline=...)."
    )


def check_group(gateway: CallerGateway, tenant: str, group_id: int, locked: LockedGroup | None) -> LockedGroup:
    """Return the run group that ``lock_parents()`` has locked, or raise why it accepts no member of this tenant."""
    if locked is None or not (locked.tenant == tenant or is_visible(locked.tenant)):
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
    if locked.tenant != tenant:
        raise ForeignDependency(
            f"Run group {locked.name!r} belongs to tenant {locked.tenant!r}, but the new member belongs to {tenant!r}. "
            f"Pass tenant={locked.tenant!r}."
        )
    return locked


def _is_planned(edge: Edge) -> bool:
    return (edge.target.id or 0) < 0


def _check_parent(edge: Edge, parents: dict[Target, FoundParent], tenant: str) -> None:
    if edge.target.kind not in {TargetKind.JOB, TargetKind.GROUP} or _is_planned(edge):
        return
    found = parents.get(edge.target)
    if found is None or not (found.tenant == tenant or is_visible(found.tenant)):
        raise MissingDependency(
            f"depends_on refers to {edge.target}, which does not exist. It was never committed or has been deleted by "
            "retention or the keep option. If it has already completed, remove the dependency."
        )
    if found.tenant != tenant:
        raise ForeignDependency(
            f"depends_on refers to {found.label}, which belongs to tenant {found.tenant!r}, but the job belongs to "
            f"{tenant!r}. Dependencies cannot cross tenants."
        )


def _check_cycle(gateway: CallerGateway, locked_group: LockedGroup, parents: Iterable[FoundParent]) -> None:
    """Reject a dependency cycle. Edges between jobs always lead to lower IDs, so a cycle must include a group."""
    outside = {Target(each.kind, each.id): each for each in parents if each.run_group_id != locked_group.id}
    if not outside:
        return
    lock_dependencies_of_tenant(gateway, locked_group.tenant)
    closing = find_cycle(gateway, outside.keys(), group_id=locked_group.id)
    if closing is None:
        return
    target, is_own = closing
    parent_name = outside[target].label
    if is_own:
        raise SelfDependency(
            f"A member of run group {locked_group.name!r} cannot depend on {parent_name}, which contains this "
            "group. Neither would ever finish."
        )
    raise CyclicDependency(
        f"A member of run group {locked_group.name!r} cannot depend on {parent_name}, which already depends on "
        "this group directly or indirectly. Remove the dependency or enqueue the job outside the group."
    )


def _store_edge(
    edge: Edge, parents: dict[Target, FoundParent], sent: frozenset[str], locked_group: LockedGroup | None
) -> StoredEdge:
    target = edge.target
    stored = StoredEdge(on_failure=edge.on_failure, deadline=edge.deadline, callback=edge.callback)
    is_satisfied = target in parents and parents[target].is_completed
    match target.kind:
        case TargetKind.JOB:
            return stored._replace(job_id=target.id, is_satisfied=is_satisfied)
        case TargetKind.GROUP:
            # A callback waits for one specific outcome.
            return stored._replace(group_id=target.id, is_satisfied=is_satisfied and edge.callback is None)
        case TargetKind.SIGNAL:
            return stored._replace(signal=target.name, is_satisfied=target.name in sent)
        case TargetKind.KEY:
            wanted = {"kind": "job", "key": target.name}
        case TargetKind.MEMBER:
            wanted = {
                "kind": "job",
                "group": target.group or (locked_group.name if locked_group else None),
                "name": target.name,
            }
        case _:
            wanted = {"kind": "group", "name": target.name}
    return stored._replace(wanted=wanted)


def check_names(gateway: CallerGateway, jobs: Sequence[NewJob]) -> None:
    """Raise ``NameTaken`` if a name or key is in use. Without a savepoint, the constraints must not find that out."""
    for is_key in (False, True):
        if refusal := _find_taken_name(gateway, jobs, is_key=is_key):
            raise refusal


def explain_taken_name(gateway: CallerGateway, constraint: str | None, jobs: Sequence[NewJob]) -> PgbrokerError | None:
    """Return the error for a violated constraint on names or keys, or ``None`` for any other constraint."""
    if constraint not in ("job_name_member", "job_name_key"):
        return None
    is_key = constraint == "job_name_key"
    # Without a savepoint, the transaction accepts no more queries.
    if gateway.uses_savepoints and (refusal := _find_taken_name(gateway, jobs, is_key=is_key)):
        return refusal
    if len(named := _list_names(jobs, is_key=is_key)) == 1:
        return _name_taken(*named[0], "another job")
    return EnqueueConflict("A concurrent transaction has taken a name or key. Roll back and retry the transaction.")


def _list_names(jobs: Sequence[NewJob], *, is_key: bool) -> list[tuple[NewJob, Target]]:
    kind = TargetKind.KEY if is_key else TargetKind.MEMBER
    names = ((job, job.links.key if is_key else job.links.name) for job in jobs if job.links)
    return [(job, Target(kind, name=name)) for job, name in names if name is not None]


def _find_taken_name(gateway: CallerGateway, jobs: Sequence[NewJob], *, is_key: bool) -> NameTaken | None:
    scopes: dict[tuple[str, int | None], dict[Target, NewJob]] = {}
    for job, target in _list_names(jobs, is_key=is_key):
        named = scopes.setdefault((job.spec.tenant, None if is_key else (job.links or NO_LINKS).group_id), {})
        if target in named:
            return _name_taken(job, target, "an earlier job in the same call")
        named[target] = job
    for (tenant, group_id), named in scopes.items():
        found = find_named_parents(gateway, tenant, group_id, list(named))
        for target, job in named.items():
            if target in found:
                return _name_taken(job, target, f"job {found[target].id}")
    return None


def _name_taken(job: NewJob, target: Target, owner: str) -> NameTaken:
    subject = f"The name {target.name!r} in this run group"
    if target.kind is TargetKind.KEY:
        subject = f"The key {target.name!r} in tenant {job.spec.tenant!r}"
    error = NameTaken(f"{subject} is already used by {owner}. Choose a different one or use the existing job.")
    error.index = job.item
    return error
