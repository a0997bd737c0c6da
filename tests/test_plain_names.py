"""Users see plain names, and the names that were released keep working."""

import pytest
from django.contrib.auth.models import Permission
from django.core.management import load_command_class
from django.core.management.commands import shell
from django.core.management.sql import emit_post_migrate_signal

from django_pgbroker import (
    telemetry,
)
from django_pgbroker.models import Job, Tenant
from example_project.documents.models import Document


def test_a_renamed_event_keeps_its_released_name_for_handlers_and_searches(caplog):
    telemetry.warning("worker.commit_recovered", "Recovered.", worker=7)

    [record] = caplog.records
    assert (record.event, record.fields) == ("turn.settled", {"worker": 7})
    assert record.getMessage() == "worker.commit_recovered: Recovered. (worker=7 event=turn.settled)"


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("action", ["view", "delete"])
def test_migrate_renames_existing_permissions_unless_the_project_has_changed_them(action):
    permissions = Permission.objects.filter(codename__in=[f"{action}_parentending", f"{action}_jobstep"]).order_by(
        "codename"
    )
    ids = list(permissions.values_list("pk", flat=True))
    permissions.filter(codename=f"{action}_parentending").update(name=f"Can {action} ending to be told")
    permissions.filter(codename=f"{action}_jobstep").update(name="Our own name")

    emit_post_migrate_signal(verbosity=0, interactive=False, db="default")

    assert list(permissions.values_list("pk", "name")) == [
        (ids[0], "Our own name"),
        (ids[1], f"Can {action} dependency update"),
    ]


@pytest.mark.parametrize("order", [1, -1])
def test_the_projects_models_win_in_the_shell(monkeypatch, order):
    monkeypatch.setattr("example_project.documents.models.Tenant", Document, raising=False)
    paths = ["example_project.documents.models.Tenant", *(f"{m.__module__}.{m.__name__}" for m in (Tenant, Job))]
    monkeypatch.setattr(shell.Command, "get_auto_imports", lambda self: paths[::order])

    namespace = load_command_class("django_pgbroker", "shell").get_namespace(verbosity=0)

    assert (namespace["Tenant"], namespace["Job"]) == (Document, Job)
