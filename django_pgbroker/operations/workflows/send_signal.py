"""Send a signal to the jobs that wait for it, and to those that will. For user code, a command and the admin."""

from asgiref.sync import sync_to_async
from django.db import DatabaseError, InterfaceError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain import verbs
from django_pgbroker.domain.names import DEFAULT_TENANT, check_tenant_name
from django_pgbroker.domain.options import read_required_text
from django_pgbroker.domain.payload import encode_memory
from django_pgbroker.operations.actors import Acting, Actor, read_actor
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.permissions import require
from django_pgbroker.runtime.announcer import announce_on_commit
from django_pgbroker.runtime.new_names import create_missing_tenant
from django_pgbroker.store.audit import write_audit
from django_pgbroker.store.errors import BrokerDatabaseError, EnqueueConflict, wrap_database_error
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.signals import add_signal, find_signal_edges, lock_signal_to_send, satisfy_edges

#: Jobs that go on with the signal itself; a duty brings the others.
_BATCH = 1_000


def send_signal(
    name: str,
    payload: object = None,
    *,
    tenant: str | None = None,
    actor: Acting | None = None,
    source: str = "code",
    reason: str | None = None,
    using: str | None = None,
) -> bool:
    """Satisfy the dependencies on a signal, in the caller's transaction if there is one. It is sent once, and kept.

    The first thousand jobs go on with the commit, a duty brings the others. A job that is enqueued later and waits for
    the signal does not wait at all.

    Args:
        name: of the signal, up to 200 characters.
        payload: strict JSON that handlers of the waiting jobs can read, within ``PAYLOAD_LIMIT_BYTES``.
        tenant: whose jobs wait for it.
        actor: a user, whose permissions are checked, or a trusted name; with one it is audited.
        source, reason: of the audit: where the wish came from, and why.
        using: alias of the database; by default ``PGBROKER["DATABASE"]``.

    Returns:
        False when it had been sent before; the payload of that time stays, and nothing has changed.

    Raises:
        InvalidOption, InvalidName, InvalidPayload, PayloadTooLarge: before any SQL.
        NotPermitted: the user may not do this.
        EnqueueConflict: a concurrent transaction is in the way; run the caller's transaction again.
        BrokerDatabaseError: the database refused; nothing has changed.
    """
    settings = get_settings()
    named = read_required_text("the name of a signal", name)
    owner = DEFAULT_TENANT if tenant is None else check_tenant_name(tenant)
    acting = None if actor is None else read_actor(actor, source, reason)
    if acting is not None:
        require(acting, verbs.SEND_SIGNAL, tenant=owner)
    text = None if payload is None else encode_memory(payload, "payload", settings.payload_limit_bytes)
    gateway = open_caller_gateway(using or settings.database)
    try:
        with gateway.all_or_nothing():
            woken = _send(gateway, owner, named, text, acting)
    except BrokerDatabaseError:
        raise
    except (DatabaseError, InterfaceError) as error:
        raise wrap_database_error(error, f"send the signal {named!r}") from error
    if woken is None:
        return False
    if settings.listen:
        for queue in woken:
            announce_on_commit(gateway.alias, queue, gateway.connection)
    return True


async def asend_signal(
    name: str,
    payload: object = None,
    *,
    tenant: str | None = None,
    actor: Acting | None = None,
    source: str = "code",
    reason: str | None = None,
    using: str | None = None,
) -> bool:
    """``send_signal`` for async code."""
    return await sync_to_async(send_signal, thread_sensitive=True)(
        name, payload, tenant=tenant, actor=actor, source=source, reason=reason, using=using
    )


def _send(
    gateway: CallerGateway, tenant: str, name: str, payload: str | None, acting: Actor | None
) -> frozenset[str] | None:
    """The queues that have new pending jobs; None when the signal had been sent before."""
    sent_by = acting.name if acting else None
    lock_signal_to_send(gateway, tenant, name)
    added = add_signal(gateway, tenant, name, payload, sent_by)
    if added is None:
        create_missing_tenant(gateway, tenant)
        added = add_signal(gateway, tenant, name, payload, sent_by)
    if added is None:
        raise EnqueueConflict(
            f"the tenant {tenant!r} has just been created, after the snapshot of this transaction. Roll back and run "
            "the transaction again"
        )
    tenant_id, is_new = added
    if not is_new:
        return None
    satisfied = satisfy_edges(gateway, find_signal_edges(gateway, tenant_id, name, _BATCH))
    if acting is not None:
        write_audit(
            gateway,
            actor=acting.name,
            source=acting.source,
            action=verbs.SEND_SIGNAL.name,
            target={"signal": name},
            reason=acting.reason,
            tenant_id=tenant_id,
        )
    return satisfied.queues
