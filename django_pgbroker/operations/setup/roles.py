"""Create the Django groups for the viewer, operator and admin roles, and add their missing permissions."""

from collections.abc import Iterable
from dataclasses import dataclass

from django.apps import apps
from django.db import router, transaction

from django_pgbroker.domain.action_types import Role
from django_pgbroker.domain.actions import ACTIONS
from django_pgbroker.domain.errors import ConfigurationError

_APP = "django_pgbroker"


@dataclass(frozen=True, slots=True)
class RoleReport:
    """The changes to one role's group.

    Attributes:
        group: The group's name.
        is_new: Whether the group was created.
        added: The codenames of the permissions that were added.
        had: The number of the role's permissions that the group already had.
    """

    group: str
    is_new: bool
    added: tuple[str, ...]
    had: int


def list_permissions(role: Role) -> frozenset[str]:
    """Return a role's permission codenames: all view permissions, and the actions of this role and lower ones."""
    options = [model._meta for model in apps.get_app_config(_APP).get_models()]
    views = {f"view_{each.model_name}" for each in options if "view" in each.default_permissions}
    return frozenset(views | {action.permission for action in ACTIONS if action.role <= role})


def create_roles(*, dry_run: bool = False) -> list[RoleReport]:
    """Create missing groups and add missing permissions, without removing any. Return a report per role, lowest first.

    Raises:
        ConfigurationError: ``django.contrib.auth`` is not installed, or ``migrate`` has not created the permissions.
    """
    if not apps.is_installed("django.contrib.auth"):
        raise ConfigurationError(
            "Permission groups need 'django.contrib.auth' and 'django.contrib.contenttypes' in INSTALLED_APPS. Add "
            "them, and run 'manage.py migrate'."
        )
    with transaction.atomic(using=router.db_for_write(apps.get_model("auth.Group"))):
        return [_sync_group(role, dry_run=dry_run) for role in Role]


def _sync_group(role: Role, *, dry_run: bool) -> RoleReport:
    codenames = list_permissions(role)
    permissions = _find_permissions(codenames)
    groups = apps.get_model("auth.Group").objects
    group = groups.filter(name=role.group_name).first()
    is_new = group is None
    existing = set(group.permissions.values_list("pk", flat=True)) if group else set()
    missing = {codename: pk for codename, pk in permissions.items() if pk not in existing}
    if not dry_run:
        # Another process may be creating the group too. Its name is unique.
        group = group or groups.get_or_create(name=role.group_name)[0]
        group.permissions.add(*missing.values())
    return RoleReport(role.group_name, is_new, tuple(sorted(missing)), len(codenames) - len(missing))


def _find_permissions(codenames: Iterable[str]) -> dict[str, int]:
    permissions = apps.get_model("auth.Permission").objects
    found = dict(permissions.filter(content_type__app_label=_APP, codename__in=codenames).values_list("codename", "pk"))
    missing = sorted(set(codenames) - set(found))
    if missing:
        raise ConfigurationError(
            f"Some permissions do not exist yet ({', '.join(missing[:3])}{', ...' if len(missing) > 3 else ''}). Run "
            "'manage.py migrate' first."
        )
    return found
