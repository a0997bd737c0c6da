"""The permission check for actions, which application code, the commands and the admin share."""

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.action import Action
from django_pgbroker.domain.errors import NotPermitted
from django_pgbroker.operations.actors import Actor, Person
from django_pgbroker.operations.staff_tenants import scope_of_user
from django_pgbroker.plugins import load_function

_APP = "django_pgbroker"

#: Actions on anything else, such as pausing a queue, affect every tenant.
_TENANT_SUBJECTS = ("job", "run_group", "schedule", "signal")


def may(user: Person, action: Action, *, queue: str | None = None, tenant: str | None = None) -> bool:
    """Return whether a user has the action's Django permission, and ``PERMISSION_HOOK`` allows it.

    Leave out ``queue`` and ``tenant`` for a general check, such as whether to show a button.
    """
    if not user.is_active or not user.has_perm(f"{_APP}.{action.permission}"):
        return False
    if not _is_within_tenants(user, action, tenant):
        return False
    path = get_settings().permission_hook
    return path is None or bool(load_function("PERMISSION_HOOK", path)(user, action.name, queue=queue, tenant=tenant))


def _is_within_tenants(user: Person, action: Action, tenant: str | None) -> bool:
    scope = scope_of_user(user)
    if scope.is_all:
        return True
    is_shared = action.subject not in _TENANT_SUBJECTS or action.name == "schedule.sync"
    return not is_shared and (bool(scope.names) if tenant is None else scope.includes(tenant))


def is_allowed(actor: Actor, action: Action, *, queue: str | None = None, tenant: str | None = None) -> bool:
    """Like ``user_can()``, but for an actor. Trusted code has all permissions."""
    return actor.user is None or may(actor.user, action, queue=queue, tenant=tenant)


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
