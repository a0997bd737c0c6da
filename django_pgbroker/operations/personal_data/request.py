"""Validate and audit a request to export or erase data."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError, InvalidOption, NotPermitted
from django_pgbroker.domain.names import check_tenant_name
from django_pgbroker.domain.personal_data.match import Match
from django_pgbroker.models import Tenant
from django_pgbroker.operations.actors import Actor
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.audit import write_audit
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.personal_data.lookup import inspect_access
from django_pgbroker.tenancy import is_limited


@dataclass(frozen=True)
class Request:
    """An export or erasure in one database, for a tenant, an argument value (``match``) or both."""

    gateway: CallerGateway
    actor: Actor
    tenant: str | None
    tenant_id: int | None
    match: Match | None

    @property
    def prefix(self) -> str:
        """The start of an object's name in the list of problems."""
        return f"{self.gateway.alias}: " if get_settings().has_several_databases else ""

    def covers(self, tenant_id: int) -> bool:
        return self.tenant_id in {None, tenant_id}

    def audit(self, action: str, after: dict[str, Any] | None = None, count: int = 1) -> None:
        """Write an audit entry. It names the argument but never contains the value, not even in the reason."""
        target = {"tenant": self.tenant, "argument": self.match and self.match.key}
        reason = self.actor.reason
        write_audit(
            self.gateway,
            actor=self.actor.name,
            source=self.actor.source,
            action=action,
            target={key: value for key, value in target.items() if value},
            reason=self.match.remove_from(reason) if self.match and reason else reason,
            after=after,
            count=count,
            tenant_id=self.tenant_id,
        )


@dataclass(frozen=True)
class RequestReader:
    """The input of a request, and the databases that it is for."""

    aliases: Sequence[str]
    actor: Actor
    tenant: str | None
    match: str | None = None

    def read(self) -> list[Request]:
        """Return a request for each database, except those that don't have the tenant."""
        tenant, parsed = self.tenant, None if self.match is None else Match(self.match)
        if tenant is None and parsed is None:
            raise InvalidOption("No data selected. Pass --tenant NAME, --match KEY=VALUE or both.")
        requests = []
        for alias in self.aliases:
            gateway = open_for_all_tenants(alias)
            tenant_id = None if tenant is None else find_tenant_id(alias, check_tenant_name(tenant))
            if tenant is None or tenant_id is not None:
                requests.append(Request(gateway, self.actor, tenant, tenant_id, parsed))
        if not requests:
            raise InvalidOption(f"Unknown tenant {tenant!r}. Check the spelling and the database.")
        return requests


def find_tenant_id(alias: str, tenant: str) -> int | None:
    return Tenant.objects.using(alias).filter(name=tenant).values_list("pk", flat=True).first()


def open_for_all_tenants(alias: str) -> CallerGateway:
    """Open a gateway, or raise ``NotPermitted`` if row-level security would hide some of the data."""
    gateway = open_caller_gateway(alias)
    access = inspect_access(gateway)
    if is_limited() or not access.sees_all_tenants:
        raise NotPermitted(
            f"The database role {access.role!r} cannot see all tenants here, so the result would be incomplete. Set "
            "PGBROKER['TENANCY'] to True, and run the command outside tenant() with an operator or migration login."
        )
    return gateway


def require_autocommit(gateway: CallerGateway) -> None:
    if gateway.is_in_transaction:
        raise ConfigurationError(
            "Export and erasure manage their own transactions. Run them outside atomic(), and use TransactionTestCase "
            "in tests."
        )
