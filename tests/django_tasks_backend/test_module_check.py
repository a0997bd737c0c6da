"""A system check reports tasks in modules that workers don't import."""

from types import SimpleNamespace

import pytest
from django.apps import apps

from django_pgbroker.backend import PgBrokerBackend
from django_pgbroker.registry import registry


@pytest.fixture
def check(tmp_path, monkeypatch):
    """Return a function that writes a module of the app "shop", and returns the modules that are reported."""

    def check(source, alias="default"):
        (tmp_path / "mail.py").write_text(f"{source}\ndef send(): ...\n")
        with monkeypatch.context() as patch:
            patch.setattr(apps, "get_app_configs", lambda: [SimpleNamespace(name="shop", path=tmp_path)])
            return [each.obj for each in PgBrokerBackend(alias, {}).check() if each.id == "django_pgbroker.W009"]

    return check


@pytest.mark.parametrize(
    "source",
    [
        "from django.tasks import task\n@task",
        "from django_tasks import task\n@task(priority=1)",
        "from django import tasks\n@tasks.task()",
        "import django_tasks\n@django_tasks.task",
    ],
)
def test_module_is_reported_unless_it_is_imported_at_startup(check, monkeypatch, source):
    assert check(source) == ["shop.mail"]
    assert check(source, "other") == []
    monkeypatch.setattr(registry, "startup_modules", {"shop.mail"})
    assert check(source) == []


@pytest.mark.parametrize(
    "source",
    ["from huey.contrib.djhuey import task\n@task()", "from django.tasks import task\n@task(\n    backend='other',\n)"],
)
def test_tasks_of_other_queues_are_not_reported(check, source):
    assert check(source) == []
