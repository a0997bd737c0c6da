"""A project's tests can use SQLite, as long as they don't use the queue."""

import pytest

from tests.migrations.conftest import ADMIN_SETTINGS, SECONDS, SQLITE
from tests.optional_parts.conftest import ADMIN

pytestmark = pytest.mark.slow

URLS = """
from django.contrib import admin
from django.urls import include, path
urlpatterns = [path("admin/", admin.site.urls), path("", include("django_pgbroker.urls"))]
"""
TESTS = """
from celery import chord
from django.apps import apps
from django.contrib.auth.models import User
from django.core.management import call_command
from django.test import TestCase, TransactionTestCase, override_settings
from django_pgbroker import ConfigurationError, job
from django_pgbroker.testing import run_jobs
from billing import app
from billing.tasks import double

noop = job("billing.noop")(lambda: None)

class Cases:
    @override_settings(CELERY_TASK_ALWAYS_EAGER=True)
    def test_eager(self):
        assert (double.s(1) | double.s()).delay().get() == double.delay(2).get() == 4
        assert chord([double.s(1)], double.s()).delay().get() == [2, 2]

    def test_queue(self):
        for use in (noop.enqueue, run_jobs, lambda: double.delay(1), lambda: app.control.revoke("1")):
            with self.assertRaisesMessage(ConfigurationError, "PostgreSQL"):
                use()

    def test_admin(self):
        self.client.force_login(user := User.objects.create_superuser("ada"))
        for page in ("", f"auth/user/{user.pk}/delete/", "django_pgbroker/", "django_pgbroker/job/"):
            assert self.client.get(f"/admin/{page}", follow=True).status_code == 200
        user.delete()

    @override_settings(PGBROKER={"METRICS_TOKEN": "x" * 40})
    def test_monitoring(self):
        assert self.client.get("/health", headers={"Authorization": "Bearer " + "x" * 40}).status_code == 503

    def test_all_models(self):
        call_command("dumpdata", output="all.json")
        call_command("loaddata", "all.json")
        for model in apps.get_models():
            model._default_manager.count()

class Plain(Cases, TestCase):
    pass

class Committing(Cases, TransactionTestCase):
    serialized_rollback = True
"""


@pytest.mark.parametrize("runner", ["django test", "pytest"], ids=["django", "pytest"])
def test_the_suite_runs(billing, runner):
    billing.write("urls.py", URLS)
    billing.write("billing/test_it.py", TESTS)
    settings = f"{ADMIN_SETTINGS}ROOT_URLCONF = 'urls'\nSTATIC_URL = '/static/'"
    billing.install(*ADMIN, "admin_extra_buttons", settings=settings, default=SQLITE)

    billing.run("-m", *runner.split(), "billing")


@pytest.mark.expects_errors("CommandError", "ConfigurationError")
def test_commands_need_eager_tasks_and_no_worker_starts(billing):
    def fail(*arguments):
        process = billing.start("-m", *arguments)
        try:
            output = process.communicate(timeout=SECONDS)[0]
        finally:
            process.kill()
        assert process.returncode
        return output

    billing.install(default=SQLITE)
    assert "E002" in fail("django", "check")

    billing.install(settings="CELERY_TASK_ALWAYS_EAGER = True", default=SQLITE)
    for command in ("check --fail-level=INFO", "makemigrations --check", "flush --noinput", "dumpdata"):
        billing.manage(*command.split())
    assert "PostgreSQL" in fail("celery", "-A", "billing", "worker", "--pool=solo")
