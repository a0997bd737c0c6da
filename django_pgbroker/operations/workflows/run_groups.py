"""Make run groups, add members to them and seal them. For user code: ``run_group``, ``open_group``, ``find_group``."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import timedelta
from typing import Any

from django.db import DatabaseError, IntegrityError, InterfaceError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import (
    ForeignDependency,
    GroupNotFound,
    GroupSealed,
    InvalidOption,
    NameTaken,
    show_value,
)
from django_pgbroker.domain.names import DEFAULT_TENANT, check_tenant_name
from django_pgbroker.domain.options import Moment, read_moment, read_required_text, read_text
from django_pgbroker.domain.workflows.completion import Completion, read_completion
from django_pgbroker.domain.workflows.dependencies import NO_LINKS, Edge, Target, TargetKind, read_links
from django_pgbroker.domain.workflows.dependency_states import AtDeadline, Callback
from django_pgbroker.operations.databases import is_same_database, open_caller_gateway
from django_pgbroker.operations.enqueue import NO_ARGUMENTS, store_job
from django_pgbroker.operations.signatures import Signature, show_step
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
from django_pgbroker.runtime.new_names import create_missing_tenant
from django_pgbroker.store.errors import BrokerDatabaseError, EnqueueConflict, find_constraint, wrap_database_error
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.linked_jobs import lock_parents
from django_pgbroker.store.workflows.run_groups import GroupSpec, create_run_group, find_run_group

#: How long a group that ``open_group`` made may stay unsealed.
SEAL_WITHIN = timedelta(days=1)


@contextmanager
def run_group(
    name: str,
    *,
    completion: str | Completion = "all",
    on_completed: Signature | None = None,
    on_failed: Signature | None = None,
    on_ended: Signature | None = None,
    parent: RunGroupHandle | None = None,
    fails_when_empty: bool = False,
    tenant: str | None = None,
    created_by: str | None = None,
    using: str | None = None,
) -> Iterator[RunGroupHandle]:
    """A run group whose members are all stored in the block: one transaction, or a savepoint in the caller's.

    At the end of the block it is sealed; an exception leaves nothing of the group, its members and its callbacks.

    Args:
        name: given once within the tenant.
        completion: ``all``, ``any``, ``all_finished``, ``at_least(3)`` or ``share(0.8)`` of the members.
        on_completed, on_failed, on_ended: jobs that wait for that ending, described by ``JobType.s(...)``; they are
            no members.
        parent: a group that is not sealed, of which this one is a member.
        fails_when_empty: whether a group without members fails; else it is completed.
        tenant: whose it is; by default the parent's, or the default tenant.
        created_by: who asked for it, up to 200 characters.
        using: alias of the database; by default the parent's, or ``PGBROKER["DATABASE"]``.

    Raises:
        InvalidOption, InvalidName: before any SQL.
        NameTaken: the tenant has a group of this name.
        GroupSealed, GroupNotFound, ForeignDependency: the parent takes no members, or is another tenant's.
        EnqueueConflict: a concurrent transaction is in the way; run the caller's transaction again.
        BrokerDatabaseError: the database refused.
    """
    spec = read_group(name, completion, parent, fails_when_empty, tenant, created_by)
    callbacks = read_callbacks(on_completed, on_failed, on_ended)
    with fill_group(spec, callbacks, using, parent) as group:
        yield group


@contextmanager
def fill_group(
    spec: GroupSpec, callbacks: Mapping[Callback, Signature], using: str | None, parent: RunGroupHandle | None
) -> Iterator[RunGroupHandle]:
    """``run_group`` for a group that ``read_group`` has read."""
    gateway = _open(using, parent)
    with gateway.all_or_nothing():
        group = _create(gateway, spec, callbacks)
        yield group
        group.seal()


def open_group(
    name: str,
    *,
    completion: str | Completion = "all",
    seal_by: Moment = SEAL_WITHIN,
    at_deadline: str | AtDeadline = "cancel",
    on_completed: Signature | None = None,
    on_failed: Signature | None = None,
    on_ended: Signature | None = None,
    parent: RunGroupHandle | None = None,
    fails_when_empty: bool = False,
    tenant: str | None = None,
    created_by: str | None = None,
    using: str | None = None,
) -> RunGroupHandle:
    """A run group that takes members, from any transaction and process, until its ``seal()``.

    Args:
        name: given once within the tenant; ``find_group(name)`` finds it elsewhere.
        seal_by: when it takes no more members if nobody has sealed it: a span from now or an aware time.
        at_deadline: then ``cancel`` the members that have not begun, or only ``seal`` it.
        completion, on_completed, on_failed, on_ended, parent, fails_when_empty, tenant, created_by, using: as for
            ``run_group``.

    Raises:
        as ``run_group``.
    """
    spec = read_group(name, completion, parent, fails_when_empty, tenant, created_by)._replace(
        seal_by=read_moment("seal_by", seal_by), at_deadline=_read_at_deadline(at_deadline)
    )
    callbacks = read_callbacks(on_completed, on_failed, on_ended)
    gateway = _open(using, parent)
    with gateway.all_or_nothing():
        return _create(gateway, spec, callbacks)


def find_group(name: str, *, tenant: str | None = None, using: str | None = None) -> RunGroupHandle:
    """The run group of this name.

    Raises:
        GroupNotFound: the tenant has none of this name that the caller's transaction sees.
        BrokerDatabaseError: the database refused.
    """
    named = read_required_text("the name of a run group", name)
    owner = DEFAULT_TENANT if tenant is None else check_tenant_name(tenant)
    gateway = open_caller_gateway(using or get_settings().database)
    try:
        found = find_run_group(gateway, tenant=owner, name=named)
    except (DatabaseError, InterfaceError) as error:
        raise wrap_database_error(error, f"look up run group {named!r}") from error
    if found is None:
        raise GroupNotFound(f"tenant {owner!r} has no run group {named!r}: never committed, or its history is pruned")
    return RunGroupHandle(found.id, found.name, found.tenant, gateway.alias)


def read_group(  # noqa: PLR0917
    name: str,
    completion: str | Completion = "all",
    parent: RunGroupHandle | None = None,
    fails_when_empty: bool = False,
    tenant: str | None = None,
    created_by: str | None = None,
) -> GroupSpec:
    """A run group as it is described; the arguments are those of ``run_group``.

    Raises:
        InvalidOption, InvalidName: one of them cannot be.
    """
    if parent is not None and not isinstance(parent, RunGroupHandle):
        raise InvalidOption(f"parent must be the handle of a run group, not {show_value(parent)}")
    if tenant is None:
        tenant = parent.tenant if parent else DEFAULT_TENANT
    return GroupSpec(
        tenant=check_tenant_name(tenant),
        name=read_required_text("the name of a run group", name),
        completion=read_completion(completion),
        fails_when_empty=bool(fails_when_empty),
        parent_id=parent.id if parent else None,
        created_by=read_text("created_by", created_by),
    )


def _read_at_deadline(given: object) -> AtDeadline:
    if isinstance(given, AtDeadline):
        return given
    for policy in AtDeadline:
        if given == policy.label:
            return policy
    words = " or ".join(repr(policy.label) for policy in AtDeadline)
    raise InvalidOption(f"at_deadline must be {words}, not {show_value(given)}")


def read_callbacks(
    on_completed: Signature | None = None, on_failed: Signature | None = None, on_ended: Signature | None = None
) -> dict[Callback, Signature]:
    """The callbacks of a run group that are given.

    Raises:
        InvalidOption: one is no signature, or a member of a group.
    """
    given = {Callback.COMPLETED: on_completed, Callback.FAILED: on_failed, Callback.ENDED: on_ended}
    for ending, signature in given.items():
        option = f"on_{ending.name.lower()}"
        if signature is None:
            continue
        if not isinstance(signature, Signature):
            raise InvalidOption(f"{option} takes a job as send_report.s(...) describes it, not {show_step(signature)}")
        if signature.options.group is not None:
            raise InvalidOption(f"{option}: a callback is no member of a group; leave group= out of its options")
    return {ending: signature for ending, signature in given.items() if signature is not None}


def _open(using: str | None, parent: RunGroupHandle | None) -> CallerGateway:
    gateway = open_caller_gateway(using or (parent.using if parent else get_settings().database))
    if parent and not is_same_database(gateway.alias, parent.using):
        raise ForeignDependency(
            f"the parent {parent.name!r} is in the database {parent.using!r}, and the group would be stored in "
            f"{gateway.alias!r}; keep both in one database"
        )
    return gateway


def _create(gateway: CallerGateway, spec: GroupSpec, callbacks: Mapping[Callback, Signature]) -> RunGroupHandle:
    try:
        if spec.parent_id is not None:
            _hold_parent(gateway, spec, spec.parent_id)
        group_id = create_run_group(gateway, spec)
        if group_id is None:
            create_missing_tenant(gateway, spec.tenant)
            group_id = create_run_group(gateway, spec)
    except BrokerDatabaseError:
        raise
    except (DatabaseError, InterfaceError) as error:
        if isinstance(error, IntegrityError) and find_constraint(error) == "run_group_name_key":
            raise NameTaken(
                f"tenant {spec.tenant!r} has a run group {spec.name!r} already. Names are given once: choose another, "
                "such as one with the day in it, or take that group: find_group(...)"
            ) from error
        raise wrap_database_error(error, f"store run group {spec.name!r}") from error
    if group_id is None:
        raise EnqueueConflict(
            f"the tenant {spec.tenant!r} has just been created, after the snapshot of this transaction. Roll back and "
            "run the transaction again"
        )
    group = RunGroupHandle(group_id, spec.name, spec.tenant, gateway.alias)
    for ending, signature in callbacks.items():
        store_callback(group, ending, signature)
    return group


def _hold_parent(gateway: CallerGateway, spec: GroupSpec, parent_id: int) -> None:
    held = lock_parents(gateway, (), (), parent_id)
    if held is None:
        found = find_run_group(gateway, group_id=parent_id)
        if found is None:
            raise GroupNotFound(f"the parent of run group {spec.name!r} does not exist: group {parent_id}")
        raise GroupSealed(f"run group {found.name!r} takes no more members, nor groups: it is sealed, or overdue")
    if held.tenant != spec.tenant:
        raise ForeignDependency(
            f"run group {held.name!r} belongs to tenant {held.tenant!r}, and its new member {spec.name!r} to "
            f"{spec.tenant!r}. Give tenant={held.tenant!r}"
        )


def store_callback(
    group: RunGroupHandle, ending: Callback, signature: Signature, own_headers: Mapping[str, Any] = NO_ARGUMENTS
) -> None:
    """Store a job that waits for an ending of a group.

    Args:
        group: open, and made in this transaction.
        ending: what the job waits for.
        signature: of the job.
        own_headers: headers of the broker itself.

    Raises:
        PgbrokerError: as ``enqueue`` does.
    """
    links = read_links(signature.options) or NO_LINKS
    edge = Edge(Target(TargetKind.GROUP, group.id), callback=ending)
    links = links._replace(edges=(*links.edges, edge), tenant=group.tenant, using=group.using)
    store_job(
        signature.job_type, signature.arguments, signature.options, signature.using, links, own_headers=own_headers
    )
