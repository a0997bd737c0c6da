"""Fixtures can refer to permissions and content types by ID."""

from pathlib import Path

import pytest
from django.contrib.auth.models import Permission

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
