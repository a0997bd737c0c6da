"""Create and find run groups: ``run_group()``, ``open_group()`` and ``find_group()``."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import timedelta
from typing import Any

from django.db import DatabaseError, IntegrityError, InterfaceError

from django_pgbroker.domain.errors import (
    ForeignDependency,
    GroupNotFound,
    InvalidOption,
    show_value,
)
from django_pgbroker.domain.validation import (
    TimeOrDuration,
    read_handle_id,
    read_required_text,
    read_text,
    read_time_spec,
)
from django_pgbroker.domain.workflows.completion import Completion, read_completion
from django_pgbroker.domain.workflows.dependencies import NO_LINKS, Edge, Target, TargetKind, read_links
from django_pgbroker.domain.workflows.dependency_states import AtDeadline, Callback
from django_pgbroker.domain.workflows.plan import GroupSpec
from django_pgbroker.operations.databases import alias_for_tenant, is_same_database, open_caller_gateway
from django_pgbroker.operations.enqueue.api import enqueue_jobs
from django_pgbroker.operations.enqueue.dependencies import check_group
from django_pgbroker.operations.enqueue.plans import describe_taken_name
from django_pgbroker.operations.enqueue.prepare import NO_ARGUMENTS, prepare_job
from django_pgbroker.operations.enqueue.routing import choose_workflow_connection
from django_pgbroker.operations.signatures import Signature, reject_deduplication, show_step
from django_pgbroker.operations.workflows.advance_check import is_sure_to_be_accepted
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
from django_pgbroker.runtime.db.savepoints import is_late_call
from django_pgbroker.runtime.names import insert_for_tenant
from django_pgbroker.runtime.running_job import resolve_created_by
from django_pgbroker.store.errors import (
    BrokerDatabaseError,
    find_constraint,
    wrap_database_error,
    wrapping_database_errors,
)
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.dependencies import lock_parents
from django_pgbroker.store.workflows.run_groups import create_run_group, find_run_group
from django_pgbroker.tenancy import choose_tenant, require_tenant
from django_pgbroker.tenancy import tenant as acting_for

#: The default time for which a group from ``open_group()`` can stay unsealed.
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
    """Create a run group and add its members in a `with` block.

    The block is atomic, like `transaction.atomic()`. The group is sealed when the block ends. If the block raises an
    exception, the group, its members and its callbacks are rolled back.

    Args:
        name: A name that is unique within the tenant, up to 200 characters.
        completion: Which members must complete for the group to complete. Use `"all"`, `"any"`, `at_least(3)` or
            `share(0.8)`, or `"all_finished"` to accept any outcome.
        on_completed: The signature of a job to run when the group completes. Callbacks are not members.
        on_failed: The signature of a job to run when the group fails.
        on_ended: The signature of a job to run when all members have finished, whatever the outcome.
        parent: An unsealed run group to add this group to as a member.
        fails_when_empty: Whether a group without members fails instead of completing.
        tenant: The tenant that owns the group. Defaults to the parent's tenant, then to `"default"`.
        created_by: Who requested the group, up to 200 characters.
        using: The database alias. Defaults to that of the parent, then to that of the tenant's queue.

    Yields:
        The handle of the new group.

    Raises:
        InvalidOption: An option is invalid.
        InvalidName: The tenant name is invalid.
        NameTaken: The tenant already has a run group with this name.
        GroupSealed: The parent no longer accepts members.
        GroupNotFound: The parent does not exist.
        ForeignDependency: The parent belongs to a different tenant or database.
        EnqueueConflict: A concurrent transaction conflicts with this one. Retry your transaction.
        BrokerDatabaseError: A database error occurred.

    Examples:
        ```python
        with run_group("invoices-2026-01", on_completed=send_summary.s()) as invoices:
            for pk in customer_ids:
                invoices.add(create_invoice.s(customer_id=pk))
        ```
    """
    spec = read_group(name, completion, parent, fails_when_empty, tenant, created_by)
    callbacks = read_callbacks(on_completed, on_failed, on_ended)
    with fill_group(spec, callbacks, using, parent) as group:
        yield group


@contextmanager
def fill_group(
    spec: GroupSpec, callbacks: Mapping[Callback, Signature], using: str | None, parent: RunGroupHandle | None
) -> Iterator[RunGroupHandle]:
    """Like ``run_group()``, for options that ``read_group()`` has already validated."""
    gateway = _open(using, parent, spec.tenant)
    with gateway.all_or_nothing():
        group = _create(gateway, spec, callbacks)
        yield group
        with acting_for(group.tenant):
            group.seal()


def open_group(
    name: str,
    *,
    completion: str | Completion = "all",
    seal_by: TimeOrDuration = SEAL_WITHIN,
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
    """Create a run group that accepts members from any transaction or process, and return its handle.

    Call `seal()` on the handle after adding the last member. The other arguments and the exceptions are the same as for
    `run_group()`.

    Args:
        name: A name that is unique within the tenant. Use it with `find_group()` to get the group elsewhere.
        seal_by: When the group stops accepting members if you have not sealed it, as a timedelta or seconds from now,
            or a datetime. Defaults to one day.
        at_deadline: What happens at `seal_by`. `"cancel"` cancels the members that have not started, and `"seal"` only
            seals the group.
    """
    spec = read_group(name, completion, parent, fails_when_empty, tenant, created_by)._replace(
        seal_by=read_time_spec("seal_by", seal_by), at_deadline=_read_at_deadline(at_deadline)
    )
    callbacks = read_callbacks(on_completed, on_failed, on_ended)
    gateway = _open(using, parent, spec.tenant)
    with wrapping_database_errors(f"store run group {spec.name!r}"):
        is_unguarded = (
            is_late_call(gateway)
            and (parent, spec.tenant) == (None, choose_tenant(None))
            and is_sure_to_be_accepted(gateway, [*callbacks.values()], [spec.name])
        )
    with gateway.without_savepoints() if is_unguarded else gateway.in_one_savepoint():
        return _create(gateway, spec, callbacks)


def find_group(name: str, *, tenant: str | None = None, using: str | None = None) -> RunGroupHandle:
    """Return the handle of the run group with this name.

    Args:
        name: The run group's name.
        tenant: The tenant that owns the group. Defaults to the active tenant, then `"default"`.
        using: The database alias. Defaults to that of the tenant's queue.

    Raises:
        GroupNotFound: The run group does not exist or is not visible to your transaction.
        BrokerDatabaseError: A database error occurred.
    """
    checked_name = read_required_text("The run group name", name)
    owner = require_tenant(tenant)
    gateway = open_caller_gateway(using or alias_for_tenant(owner))
    with wrapping_database_errors(f"look up run group {checked_name!r}"):
        found = find_run_group(gateway, tenant=owner, name=checked_name)
    if found is None:
        raise GroupNotFound(
            f"Run group {checked_name!r} does not exist in tenant {owner!r}. It was never committed or has been "
            "deleted by retention."
        )
    return RunGroupHandle(found.id, found.name, found.tenant, gateway.alias)


def read_group(  # noqa: PLR0917
    name: str,
    completion: str | Completion = "all",
    parent: RunGroupHandle | None = None,
    fails_when_empty: bool = False,
    tenant: str | None = None,
    created_by: str | None = None,
) -> GroupSpec:
    """Validate the arguments of ``run_group()``, or raise ``InvalidOption`` or ``InvalidName``."""
    if parent is not None and not isinstance(parent, RunGroupHandle):
        raise InvalidOption(f"parent must be a RunGroupHandle, got {show_value(parent)}.")
    if tenant is None and parent:
        tenant = parent.tenant
    return GroupSpec(
        tenant=choose_tenant(tenant),
        name=read_required_text("The run group name", name),
        completion=read_completion(completion),
        fails_when_empty=bool(fails_when_empty),
        parent_id=read_handle_id("Run group", parent.id) if parent else None,
        created_by=resolve_created_by(read_text("created_by", created_by)),
    )


def _read_at_deadline(value: object) -> AtDeadline:
    if isinstance(value, AtDeadline):
        return value
    for policy in AtDeadline:
        if value == policy.label:
            return policy
    labels = " or ".join(repr(policy.label) for policy in AtDeadline)
    raise InvalidOption(f"at_deadline must be {labels}, got {show_value(value)}.")


def read_callbacks(
    on_completed: Signature | None = None, on_failed: Signature | None = None, on_ended: Signature | None = None
) -> dict[Callback, Signature]:
    """Validate a run group's callbacks, and return those that are set."""
    callbacks = {Callback.COMPLETED: on_completed, Callback.FAILED: on_failed, Callback.ENDED: on_ended}
    for outcome, signature in callbacks.items():
        option = f"on_{outcome.name.lower()}"
        if signature is None:
            continue
        if not isinstance(signature, Signature):
            raise InvalidOption(f"{option} must be a signature, such as handler.s(...), got {show_step(signature)}.")
        reject_deduplication(signature, f"the {option} callback")
        if signature.options.group is not None:
            raise InvalidOption(
                f"{option} is a callback and cannot be a member of a run group. Remove group= from its options."
            )
    return {outcome: signature for outcome, signature in callbacks.items() if signature is not None}


def _open(using: str | None, parent: RunGroupHandle | None, tenant: str) -> CallerGateway:
    gateway = open_caller_gateway(
        using or (parent.using if parent else choose_workflow_connection(alias_for_tenant(tenant), "A run group"))
    )
    if parent:
        check_same_database(gateway.alias, parent)
    return gateway


def check_same_database(alias: str, parent: RunGroupHandle) -> None:
    """Raise ``ForeignDependency`` unless a run group in the database ``alias`` can be nested in ``parent``."""
    if not is_same_database(alias, parent.using):
        raise ForeignDependency(
            f"The run group would be stored in database {alias!r}, but its parent {parent.name!r} is in "
            f"{parent.using!r}. Keep both in the same database."
        )


def _create(gateway: CallerGateway, spec: GroupSpec, callbacks: Mapping[Callback, Signature]) -> RunGroupHandle:
    require_tenant(spec.tenant)
    try:
        if spec.parent_id is not None:
            check_group(gateway, spec.tenant, spec.parent_id, lock_parents(gateway, (), (), spec.parent_id))
        group_id = insert_for_tenant(gateway, spec.tenant, lambda: create_run_group(gateway, spec))
    except BrokerDatabaseError:
        raise
    except (DatabaseError, InterfaceError) as error:
        if isinstance(error, IntegrityError) and find_constraint(error) == "run_group_name_key":
            raise describe_taken_name(spec.tenant, repr(spec.name)) from error
        raise wrap_database_error(error, f"store run group {spec.name!r}") from error
    group = RunGroupHandle(group_id, spec.name, spec.tenant, gateway.alias)
    for outcome, signature in callbacks.items():
        store_callback(group, outcome, signature)
    return group


def store_callback(
    group: RunGroupHandle, outcome: Callback, signature: Signature, own_headers: Mapping[str, Any] = NO_ARGUMENTS
) -> None:
    """Enqueue a job that waits for one outcome of an open group that was created in this transaction."""
    links = read_links(signature.options) or NO_LINKS
    edge = Edge(Target(TargetKind.GROUP, group.id), callback=outcome)
    links = links._replace(edges=(*links.edges, edge), tenant=group.tenant, using=group.using)
    job = prepare_job(
        signature.job_type, signature.arguments, signature.options, signature.using, links, own_headers=own_headers
    )
    enqueue_jobs([job])
