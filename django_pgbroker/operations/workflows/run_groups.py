"""Create and find run groups: ``run_group()``, ``open_group()`` and ``find_group()``."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import timedelta
from typing import Any

from django_pgbroker.domain.errors import (
    GroupNotFound,
    InvalidOption,
    show_value,
)
from django_pgbroker.domain.validation import (
    TimeOrDuration,
    read_required_text,
    read_time_spec,
)
from django_pgbroker.domain.workflows.completion import Completion
from django_pgbroker.domain.workflows.dependency_states import AtDeadline, Callback
from django_pgbroker.domain.workflows.plan import GroupSpec
from django_pgbroker.operations.databases import alias_for_tenant, open_caller_gateway
from django_pgbroker.operations.enqueue.prepare import NO_ARGUMENTS
from django_pgbroker.operations.enqueue.routing import choose_workflow_connection
from django_pgbroker.operations.signatures import Signature
from django_pgbroker.operations.workflows.group_options import check_same_database, read_callbacks, read_group
from django_pgbroker.operations.workflows.planning import open_run_group
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
from django_pgbroker.store.errors import (
    wrapping_database_errors,
)
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.run_groups import find_run_group
from django_pgbroker.tenancy import require_tenant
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
    spec: GroupSpec,
    callbacks: Mapping[Callback, Signature],
    using: str | None,
    parent: RunGroupHandle | None,
    headers: Mapping[str, Any] = NO_ARGUMENTS,
) -> Iterator[RunGroupHandle]:
    """Like ``run_group()``, for options that ``read_group()`` has already validated. ``headers`` are the callbacks'."""
    gateway = _open(using, parent, spec.tenant)
    with gateway.all_or_nothing():
        group = open_run_group(gateway.alias, spec, callbacks, headers)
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
    return open_run_group(_open(using, parent, spec.tenant).alias, spec, callbacks)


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


def _read_at_deadline(value: object) -> AtDeadline:
    if isinstance(value, AtDeadline):
        return value
    for policy in AtDeadline:
        if value == policy.label:
            return policy
    labels = " or ".join(repr(policy.label) for policy in AtDeadline)
    raise InvalidOption(f"at_deadline must be {labels}, got {show_value(value)}.")


def _open(using: str | None, parent: RunGroupHandle | None, tenant: str) -> CallerGateway:
    gateway = open_caller_gateway(
        using or (parent.using if parent else choose_workflow_connection(alias_for_tenant(tenant), "A run group"))
    )
    if parent:
        check_same_database(gateway.alias, parent)
    return gateway
