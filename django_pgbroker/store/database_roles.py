"""Read roles, grants and policies from PostgreSQL's catalog."""

from collections.abc import Sequence
from typing import NamedTuple

from django.db import transaction

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.dbroles.catalog import SCHEMA_COMMENT, Catalog, Role, SchemaObject
from django_pgbroker.domain.dbroles.declaration import UNRESTRICTED_ROLES
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.store.gateway import CallerGateway, Gateway


class SessionAccess(NamedTuple):
    """How roles and row-level security affect a connection.

    Attributes:
        prefix: The prefix of the roles, or ``None`` if they were never applied.
        roles: The roles that ``user`` inherits, without the prefix.
        has_rls: ``pgbroker_dbroles`` has enabled row-level security.
        obeys_rls: Policies apply to ``user``.
    """

    user: str = ""
    prefix: str | None = None
    roles: Sequence[str] = ()
    has_rls: bool = False
    obeys_rls: bool = False

    @property
    def can_see_all_tenants(self) -> bool:
        return not (self.has_rls and self.obeys_rls) or any(role in self.roles for role in UNRESTRICTED_ROLES)

    def explain_hidden_rows(self, *, tenancy: bool) -> tuple[str, str] | None:
        """Return why code that needs every tenant's rows would silently get none, and the next step."""
        if self.has_rls and self.obeys_rls and not tenancy:
            return (
                "Row-level security is enabled but PGBROKER['TENANCY'] is off, so queries return no jobs.",
                "Turn TENANCY on, or run `manage.py pgbroker_dbroles apply --disable-rls`.",
            )
        if not self.can_see_all_tenants:
            return (
                f"The database role {self.user} cannot see the jobs of all tenants.",
                f"Use a login that is a member of {self.prefix}_worker.",
            )
        return None


def inspect_access(gateway: Gateway | CallerGateway) -> SessionAccess:
    rows = gateway.fetch("inspect_access", {"comment": SCHEMA_COMMENT})
    return SessionAccess(*rows[0]) if rows else SessionAccess()


def read_catalog(gateway: CallerGateway) -> Catalog:
    with transaction.atomic(gateway.alias):
        gateway.run_sql("set local search_path = pg_catalog")
        catalog = Catalog(
            inspect_access(gateway).prefix,
            [SchemaObject(*row) for row in gateway.fetch("inspect_privileges")],
            {row[0]: Role(*row) for row in gateway.fetch("inspect_roles")},
        )
        # Restore the settings of an outer transaction.
        transaction.set_rollback(True, gateway.alias)
    return catalog


def require_worker_access(gateway: Gateway | CallerGateway, role: str = "worker") -> None:
    """Raise ``ConfigurationError`` if row-level security hides jobs, or the login has only another runtime role.

    ``role`` is accepted besides the worker and the owner.
    """
    access = inspect_access(gateway)
    # Without TENANCY, even a superuser would run handlers outside their tenants.
    affected = access._replace(obeys_rls=access.obeys_rls or not get_settings().tenancy)
    if problem := affected.explain_hidden_rows(tenancy=get_settings().tenancy):
        raise ConfigurationError(" ".join(problem))
    if access.roles and {role, "worker", "owner"}.isdisjoint(access.roles):
        accepted = " or ".join(f"{access.prefix}_{each}" for each in sorted({role, "worker"}))
        raise ConfigurationError(
            f"The database role {access.user} cannot run this process. Use a login that is a member of {accepted}."
        )
