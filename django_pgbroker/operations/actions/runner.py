"""The steps that operator actions share: the permission check, the transaction and the audit entry."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from django.db.models import QuerySet

from django_pgbroker.domain.action_types import Action
from django_pgbroker.operations.actions.permissions import require
from django_pgbroker.operations.actors import Actor
from django_pgbroker.operations.broker_queues import check_applies
from django_pgbroker.operations.databases import alias_for_queue, open_caller_gateway
from django_pgbroker.store.audit import write_audit
from django_pgbroker.store.errors import wrapping_database_errors
from django_pgbroker.store.gateway import CallerGateway


@dataclass(frozen=True)
class ActionRun:
    """An action in progress, with its actor and its database connection."""

    action: Action
    actor: Actor
    gateway: CallerGateway

    def audit(
        self,
        target: Mapping[str, Any],
        before: Mapping[str, Any] | None = None,
        after: Mapping[str, Any] | None = None,
        *,
        count: int = 1,
        tenant_id: int | None = None,
        tenant: str | None = None,
    ) -> None:
        """Write the audit entry, with the action's name and the actor's name, source and reason."""
        write_audit(
            self.gateway,
            actor=self.actor.name,
            source=self.actor.source,
            reason=self.actor.reason,
            action=self.action.name,
            target=target,
            before=before,
            after=after,
            count=count,
            tenant_id=tenant_id,
            tenant=tenant,
        )


@contextmanager
def performing(
    action: Action,
    actor: Actor,
    using: str | None,
    purpose: str,
    *,
    queue: str | None = None,
    tenant: str | None = None,
) -> Iterator[ActionRun]:
    """Check the action's permission, then run the block in a transaction, or in a savepoint of the caller's.

    Args:
        actor: The result of ``read_actor()``.
        using: The database alias. Defaults to the ``DATABASE`` setting.
        purpose: Completes "could not …" in the message of a database error.
        queue, tenant: The names to pass to the permission hook.

    Raises:
        NotPermitted: The user does not have permission for this action.
        BrokerDatabaseError: A database error occurred. Nothing was changed.
    """
    require(actor, action, queue=queue, tenant=tenant)
    check_applies(action, queue)
    gateway = open_caller_gateway(alias_for_queue(queue, using))
    with wrapping_database_errors(purpose), gateway.all_or_nothing(read_committed=True):
        yield ActionRun(action, actor, gateway)


@contextmanager
def locking_rows(rows: QuerySet[Any, Any]) -> Iterator[list[Any]]:
    """Lock and read the objects of an action, and run the block in the same transaction."""
    with (
        wrapping_database_errors("perform the action"),
        open_caller_gateway(rows.db).all_or_nothing(read_committed=True),
    ):
        yield list(rows.order_by("pk").select_for_update(no_key=True))
