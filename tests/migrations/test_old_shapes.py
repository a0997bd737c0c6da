"""Migration 0041 converts what earlier releases stored in another shape."""

import pytest
from django.contrib.auth.models import Permission
from django.core.management import call_command


def repeat_migration():
    call_command("migrate", "django_pgbroker", "0040", verbosity=0)
    call_command("migrate", "django_pgbroker", verbosity=0)


@pytest.mark.django_db(transaction=True)
def test_permissions_are_renamed_unless_the_project_has_changed_them():
    codenames = ["delete_parentending", "view_jobstep", "view_parentending"]
    permissions = Permission.objects.filter(codename__in=codenames).order_by("codename")
    ids = list(permissions.values_list("pk", flat=True))
    for pk, name in zip(
        ids, ["Can delete ending to be told", "Our own name", "Can view ending to be told"], strict=True
    ):
        permissions.filter(pk=pk).update(name=name)

    repeat_migration()

    names = ["Can delete dependency update", "Our own name", "Can view dependency update"]
    assert dict(permissions.values_list("pk", "name")) == dict(zip(ids, names, strict=True))
