"""A small project with one Celery task, in the app ``billing``, whose migrations sort before ours."""

from textwrap import dedent

import pytest

from tests.migrations.conftest import Project, database, newest_database, newest_params

__all__ = ["database", "newest_database", "newest_params"]

AUTH = ["django.contrib.auth", "django.contrib.contenttypes"]
ADMIN = ["django.contrib.admin", *AUTH, "django.contrib.sessions", "django.contrib.messages"]

CELERY_APP = """
import celery
app = celery.Celery("billing")
app.config_from_object("django.conf:settings", namespace="CELERY")
app.autodiscover_tasks()
"""
TASKS = """
from celery import shared_task
@shared_task
def double(number):
    return 2 * number
"""


class Billing(Project):
    def write(self, name, text=""):
        (path := self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_text(dedent(text))

    def install(self, *apps, settings="", **databases):
        self.apps = [*apps, "billing", "django_pgbroker"]
        self.configure(**databases)
        with (self.folder / "project_settings.py").open("a") as file:
            file.write(f"CELERY_BROKER_URL = 'pgbroker://'\n{settings}")

    def manage(self, *arguments):
        return self.run("-m", "django", *arguments)


@pytest.fixture
def billing(tmp_path, database):
    project = Billing(tmp_path, database)
    project.write("billing/__init__.py", CELERY_APP)
    project.write("billing/tasks.py", TASKS)
    project.install()
    return project
