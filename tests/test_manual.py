"""Run the examples in the manual.

``test_settings_recipes.py`` validates the blocks of settings. The tutorial and the pages about Celery, schedules,
testing and PostgreSQL have tests of their own.
"""

import re
import shlex
from importlib.util import find_spec
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest
from cryptography.fernet import Fernet
from django.contrib.auth.models import User
from django.core.management import load_command_class

from django_pgbroker import JobState, job
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs

DOCS = Path(__file__).parents[1] / "docs"
GUIDES = sorted(
    str(path.relative_to(DOCS)) for part in ("start", "write", "run", "advanced") for path in (DOCS / part).iterdir()
)

#: The job types whose jobs complete when a page's examples have run.
COMPLETED = {
    "start/django-tasks.md": {"manual.add"},
    "write/jobs.md": {"shop.send_receipt", "shop.book"},
    "write/failures.md": {"shop.charge"},
    "write/limits.md": {"shop.export", "shop.sync", "shop.charge"},
    "write/workflows.md": {"shop.count_words", "shop.total"},
    "write/long-jobs.md": {"shop.import_pages", "shop.import_orders"},
    "write/executors.md": {"shop.render", "crm.push"},
    "run/incidents.md": set(),
    "advanced/tenants.md": {"manual.send_receipt"},
    "advanced/personal-data.md": {"shop.charge"},
    "advanced/outbox.md": {"pgbroker.outbox.orders"},
}


def read_blocks(page, language):
    return re.findall(rf"^```{language}\n(.*?)^```", (DOCS / page).read_text(), re.DOTALL | re.MULTILINE)


@pytest.fixture
def run_page(broker_database, settings):
    """Return a function that runs a page's code with the names that the manual doesn't define."""
    settings.PGBROKER = {
        "ENCRYPTION_KEYS": [Fernet.generate_key().decode()],
        "OUTBOX": {"orders": {"url": "dummy://"}},
    }
    before = set(registry.names())
    user = User.objects.create_superuser("manual")
    names = {
        "__name__": "manual",
        "gateway": mock.Mock(),
        "Order": mock.Mock(),
        "order": user,
        "request": SimpleNamespace(user=user),
        "send_receipt": job("manual.send_receipt")(lambda order_id: None),
    }

    def run(page):
        for block in read_blocks(page, "python"):
            if not block.startswith("# settings.py"):
                exec(compile(block, page, "exec"), names)
        return names

    yield run
    user.delete()
    for name in set(registry.names()) - before:
        registry.forget(name)


@pytest.mark.parametrize("page", COMPLETED)
def test_examples_run_and_their_jobs_complete(run_page, settings, page):
    if page == "start/django-tasks.md":
        if not find_spec("django.tasks"):
            pytest.skip("The example imports django.tasks.")
        settings.TASKS = {"default": {"BACKEND": "django_pgbroker.backend.PgBrokerBackend"}}

    run_page(page)
    run_jobs()

    completed = ArchivedJob.objects.filter(state=JobState.COMPLETED)
    assert set(completed.values_list("job_type__name", flat=True)) == COMPLETED[page]
    assert not Job.objects.exclude(state=JobState.SCHEDULED).exists()


@pytest.mark.parametrize("page", GUIDES)
def test_page_starts_with_code_and_its_commands_are_valid(page):
    text = (DOCS / page).read_text()
    assert "```" in text[:700]

    for line in re.findall(r"^\$ python manage.py (pgbroker_.*)", text, re.MULTILINE):
        name, *arguments = shlex.split(line)
        load_command_class("django_pgbroker", name).create_parser("manage.py", name).parse_args(arguments)
