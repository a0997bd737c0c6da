"""Fixtures can refer to permissions and content types by ID."""

from io import StringIO
from pathlib import Path

import pytest
from django.contrib.auth.models import Group, Permission, User
from django.contrib.contenttypes.models import ContentType
from django.core import serializers
from django.core.management import call_command

pytestmark = [pytest.mark.django_db, pytest.mark.oldest]


def test_a_new_database_gets_the_ids_of_0_4_0():
    """A new model or permission must come last."""
    lines = Path(__file__).with_name("permission_order.txt").read_text().split()
    released = {model: names.split(",") for model, names in (line.split(":") for line in lines)}
    defaults = ("add", "change", "delete", "view")
    codenames = [
        f"{each}_{model}" if each in defaults else each for model in released for each in released[model] if each
    ]

    assert [
        each.codename for each in Permission.objects.filter(content_type__app_label="django_pgbroker").order_by("pk")
    ] == codenames


@pytest.fixture
def load(tmp_path):
    def load(*objects, **options):
        (path := tmp_path / "fixture.json").write_text(serializers.serialize("json", objects, **options))
        call_command("loaddata", path, verbosity=0, stderr=(stderr := StringIO()))
        return stderr.getvalue()

    return load


@pytest.fixture
def group():
    group = Group.objects.create(name="support")
    group.permissions.set(Permission.objects.filter(codename__in=["view_job", "view_queue", "view_user"]))
    return group


def test_loaddata_names_our_permissions_that_a_fixture_grants_by_id(load, group):
    warning = load(group)

    assert [name in warning for name in ("view_job", "view_queue", "view_user")] == [True, True, False]
    assert group.permissions.count() == 3


def test_natural_keys_and_the_fixtures_own_ids_get_no_warning(load, group):
    assert not load(group, use_natural_foreign_keys=True)
    assert not load(group, *group.permissions.all(), *ContentType.objects.all())


def test_a_foreign_key_to_our_content_type_counts_too(load):
    content_type = ContentType.objects.get_by_natural_key("django_pgbroker", "queue")
    entry = User.objects.create_user("ada").logentry_set.create(content_type=content_type, action_flag=1)

    assert "django_pgbroker.queue" in load(entry)
    assert not load(entry, use_natural_foreign_keys=True)
