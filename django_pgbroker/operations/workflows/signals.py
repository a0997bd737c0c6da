"""Send workflow signals, which unblock the jobs that wait for them."""

from functools import partial

from asgiref.sync import sync_to_async

from django_pgbroker.conf import get_settings
from django_pgbroker.domain import actions
from django_pgbroker.domain.typed.serialization import encode_separately
from django_pgbroker.domain.validation import read_required_text
from django_pgbroker.operations.actions.permissions import require
from django_pgbroker.operations.actions.runner import ActionRun
from django_pgbroker.operations.actors import Actor, ActorLike, read_actor
from django_pgbroker.operations.databases import alias_for_tenant, open_caller_gateway
from django_pgbroker.operations.enqueue.routing import choose_workflow_connection
from django_pgbroker.operations.workflows.signal_locks import lock_signals
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.notifier import notify_each_on_commit
from django_pgbroker.runtime.db.savepoints import limiting_savepoints
from django_pgbroker.runtime.names import insert_for_tenant
from django_pgbroker.store.errors import wrapping_database_errors
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.signals import (
    add_signal,
    find_signal_edges,
    satisfy_edges,
)
from django_pgbroker.tenancy import require_tenant

#: The number of jobs that sending unblocks immediately. A maintenance task unblocks the rest.
_BATCH = 1_000


def send_signal(
    name: str,
    payload: object = None,
    *,
    tenant: str | None = None,
    actor: ActorLike | None = None,
    source: str = "code",
    reason: str | None = None,
    using: str | None = None,
) -> bool:
    """Send a signal to unblock the jobs that depend on it.

    The signal is part of your current transaction, if there is one. It can be sent only once and is stored, so jobs
    enqueued later do not wait for it. The first 1,000 jobs are unblocked on commit, and a maintenance task unblocks the
    rest.

    Args:
        name: The signal's name, up to 200 characters.
        payload: Any value that could be an argument, for the waiting handlers to read.
        tenant: The tenant whose jobs receive the signal. Defaults to the active tenant, then `"default"`.
        actor: A Django user, whose permissions are checked, or a trusted name. The signal is recorded in the audit log
            only if you pass an actor.
        source: The origin to record in the audit log, such as `"code"`, `"command"` or `"ui"`.
        reason: The reason to record in the audit log, up to 200 characters.
        using: The database alias. Defaults to that of the tenant's queue.

    Returns:
        `True` if the signal was sent, or `False` if it had already been sent. The original payload is then kept.

    Raises:
        InvalidOption: An argument is invalid.
        InvalidName: The tenant name is invalid.
        InvalidPayload: The payload cannot be stored, or is too large.
        NotPermitted: The user does not have permission for this action.
        EnqueueConflict: A concurrent transaction conflicts with this one. Retry your transaction.
        BrokerDatabaseError: A database error occurred. Nothing was changed.

    Examples:
        ```python
        paid = {"kind": "signal", "name": "order-42-paid", "deadline": timedelta(days=7)}
        ship_order.using(depends_on=paid).enqueue(order_id=42)

        send_signal("order-42-paid", {"amount": "19.90"})
        ```
    """
    settings = get_settings()
    checked_name = read_required_text("The signal name", name)
    owner = require_tenant(tenant)
    requester = None if actor is None else read_actor(actor, source, reason)
    if requester is not None:
        require(requester, actions.SEND_SIGNAL, tenant=owner)
    text, types = encode_separately(payload, "payload", settings.payload_limit_bytes, registry.classes)
    gateway = open_caller_gateway(using or choose_workflow_connection(alias_for_tenant(owner), "A signal"))
    with (
        wrapping_database_errors(f"send signal {checked_name!r}"),
        limiting_savepoints(gateway),
        gateway.all_or_nothing(),
    ):
        woken = _send(gateway, owner, checked_name, None if payload is None else text, requester, types=types)
    if woken is None:
        return False
    notify_each_on_commit(gateway, woken)
    return True


async def asend_signal(
    name: str,
    payload: object = None,
    *,
    tenant: str | None = None,
    actor: ActorLike | None = None,
    source: str = "code",
    reason: str | None = None,
    using: str | None = None,
) -> bool:
    """Async version of `send_signal()`."""
    return await sync_to_async(send_signal, thread_sensitive=True)(
        name, payload, tenant=tenant, actor=actor, source=source, reason=reason, using=using
    )


def _send(
    gateway: CallerGateway,
    tenant: str,
    name: str,
    payload: str | None,
    requester: Actor | None,
    *,
    types: str | None,
) -> frozenset[str] | None:
    """Return the queues that have new pending jobs, or ``None`` if the signal was already sent."""
    sent_by = requester.name if requester else None
    lock_signals(gateway, tenant, [name], is_sending=True)
    insert = partial(add_signal, gateway, tenant, name, payload, sent_by, types=types)
    tenant_id, is_new = insert_for_tenant(gateway, tenant, insert)
    if not is_new:
        return None
    satisfied = satisfy_edges(gateway, find_signal_edges(gateway, tenant_id, name, _BATCH))
    if requester is not None:
        ActionRun(actions.SEND_SIGNAL, requester, gateway).audit({"signal": name}, tenant_id=tenant_id)
    return satisfied.queues
