"""``manage.py shell`` imports this app's models without hiding the project's."""

import pytest
from django.core.management import load_command_class
from django.core.management.commands import shell

from django_pgbroker.models import Job, Tenant
from example_project.documents.models import Document


@pytest.mark.parametrize("order", [1, -1])
def test_the_projects_models_win_in_the_shell(monkeypatch, order):
    monkeypatch.setattr("example_project.documents.models.Tenant", Document, raising=False)
    paths = ["example_project.documents.models.Tenant", *(f"{m.__module__}.{m.__name__}" for m in (Tenant, Job))]
    monkeypatch.setattr(shell.Command, "get_auto_imports", lambda self: paths[::order])

    namespace = load_command_class("django_pgbroker", "shell").get_namespace(verbosity=0)

    assert (namespace["Tenant"], namespace["Job"]) == (Document, Job)
