"""Check a user's permission for an action, and find the tenants that a staff user can access.

Application code, the commands and the admin all use these checks.
"""

from collections.abc import Iterable
from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import ConfigurationError, NotPermitted, show_value
from django_pgbroker.domain.names import check_tenant_name
from django_pgbroker.operations.actors import Actor, UserLike
from django_pgbroker.plugins import load_function
from django_pgbroker.tenancy import ALL_TENANTS, NO_TENANT, Scope, active_scope, is_limited

_APP = "django_pgbroker"
#: Actions on anything else, such as pausing a queue, affect every tenant.
_TENANT_SUBJECTS = ("job", "run_group", "schedule", "signal")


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
    from django_pgbroker.operations.setup.database_roles import read_access  # noqa: PLC0415

    if is_limited() and not read_access(alias).obeys_rls:
        raise ConfigurationError(
            f"This request is limited to some tenants, but row-level security is not active on database {alias!r}. "
            "Run `manage.py pgbroker_dbroles apply`, and connect with a role that has neither SUPERUSER nor BYPASSRLS."
        )


def user_can(user: UserLike, action: Action, *, queue: str | None = None, tenant: str | None = None) -> bool:
    """Return whether a user has the action's Django permission, and ``PERMISSION_HOOK`` allows it.

    Leave out ``queue`` and ``tenant`` for a general check, such as whether to show a button.
    """
    if not user.is_active or not user.has_perm(f"{_APP}.{action.permission}"):
        return False
    if not _is_within_tenants(user, action, tenant):
        return False
    path = get_settings().permission_hook
    return path is None or bool(load_function("PERMISSION_HOOK", path)(user, action.name, queue=queue, tenant=tenant))


def _is_within_tenants(user: UserLike, action: Action, tenant: str | None) -> bool:
    scope = scope_of_user(user)
    if scope.is_all:
        return True
    is_shared = action.subject not in _TENANT_SUBJECTS or action.name == "schedule.sync"
    return not is_shared and (bool(scope.names) if tenant is None else scope.includes(tenant))


def is_allowed(actor: Actor, action: Action, *, queue: str | None = None, tenant: str | None = None) -> bool:
    """Like ``user_can()``, but for an actor. Trusted code has all permissions."""
    return actor.user is None or user_can(actor.user, action, queue=queue, tenant=tenant)


def require(actor: Actor, action: Action, *, queue: str | None = None, tenant: str | None = None) -> None:
    """Raise ``NotPermitted``, naming the required permission, unless the actor may perform the action."""
    if is_allowed(actor, action, queue=queue, tenant=tenant):
        return
    where = "".join([f" in queue {queue!r}" if queue else "", f" of tenant {tenant!r}" if tenant else ""])
    if actor.user is not None and not _is_within_tenants(actor.user, action, tenant):
        raise NotPermitted(
            f"{actor.name!r} cannot perform the action {action.name!r}{where}, because it affects other tenants."
        )
    raise NotPermitted(
        f"{actor.name!r} does not have permission for the action {action.name!r}{where}. It requires the permission "
        f"'{_APP}.{action.permission}'"
        + (" and approval by PERMISSION_HOOK." if get_settings().permission_hook else ".")
    )
