"""Work that has no items is 100% done, wherever its progress is shown."""

from io import StringIO

import pytest
from django.core.management import call_command
from django.utils.translation import gettext_lazy

from django_pgbroker import run_group
from django_pgbroker.testing import FakeJobContext, run_jobs
from tests.admin.pages import detail_url
from tests.http_api.api import bar

pytestmark = pytest.mark.django_db

DONE = {"done": 0, "total": 0, "stage": "Exporting", "percent": 100}


def export(ctx):
    ctx.progress(0, 0, gettext_lazy("Exporting"))


def show(*arguments):
    call_command(*map(str, arguments), stdout=(output := StringIO()))
    return output.getvalue()


def test_a_job(declare, admin_client):
    handle = declare()(export).enqueue()
    run_jobs()

    assert bar(handle)().json() == {"state": "completed", "is_finished": True, "progress": DONE}
    assert "100%" in show("pgbroker_jobs", "show", handle.id)
    assert "100 %" in admin_client.get(detail_url("archivedjob", handle.id), follow=True).text


def test_inline_mode(declare, settings, django_capture_on_commit_callbacks):
    settings.PGBROKER = {"INLINE": True}
    with django_capture_on_commit_callbacks(execute=True):
        handle = declare()(export).enqueue()

    assert bar(handle)().json()["progress"] == DONE


def test_a_fake_context():
    export(ctx := FakeJobContext())

    assert ctx.progress_reports == [(0, 0, "Exporting")]


def test_a_run_group():
    with run_group("nothing") as group:
        assert group.progress().percent == 0
    run_jobs()

    assert group.progress().percent == bar(group)().json()["progress"]["percent"] == 100
    assert "100%" in show("pgbroker_groups", "list", "--state", "completed")
