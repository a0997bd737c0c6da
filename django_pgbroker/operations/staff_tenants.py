"""The tenants that a staff user can access, as ``PGBROKER["STAFF_TENANTS"]`` decides."""

from collections.abc import Iterable
from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError, show_value
from django_pgbroker.domain.names import check_tenant_name
from django_pgbroker.operations.database_roles import read_access
from django_pgbroker.plugins import load_function
from django_pgbroker.tenancy import ALL_TENANTS, NO_TENANT, Scope, active_scope, is_limited


def scope_of_user(user: Any) -> Scope:
    """Return the user's tenants. If some tenants are active already, return only those among them."""
    settings = get_settings()
    if not settings.tenancy:
        return ALL_TENANTS
    allowed = _read_allowed(user, settings.staff_tenants) if settings.staff_tenants else ALL_TENANTS
    active = active_scope.get().names
    return Scope(tuple(filter(allowed.includes, active))) if active else allowed


def _read_allowed(user: Any, path: str) -> Scope:
    """Call ``STAFF_TENANTS``. The result is cached on the user object, as Django caches permissions."""
    if not user.is_active:
        return NO_TENANT
    scope: Scope | None = getattr(user, "_pgbroker_tenants", None)
    if scope is None:
        scope = user._pgbroker_tenants = _read_names(load_function("STAFF_TENANTS", path)(user), path)
    return scope


def _read_names(names: object, path: str) -> Scope:
    if names == "*":
        return ALL_TENANTS
    if isinstance(names, str) or not isinstance(names, Iterable):
        raise ConfigurationError(f'{path}() must return a list of tenant names or "*", got {show_value(names)}.')
    return Scope(tuple(sorted(set(map(check_tenant_name, names)))))


def require_row_security(alias: str) -> None:
    """Raise ``ConfigurationError`` if a request for some tenants would read the rows of all tenants."""
    if is_limited() and not read_access(alias).obeys_rls:
        raise ConfigurationError(
            f"This request is limited to some tenants, but row-level security is not active on database {alias!r}. "
            "Run `manage.py pgbroker_dbroles apply`, and connect with a role that has neither SUPERUSER nor BYPASSRLS."
        )
