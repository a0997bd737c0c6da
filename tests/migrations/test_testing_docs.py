"""Run the examples of docs/write/testing.md in a project of their own, with Django's test runner and with pytest."""

import re
import tomllib

import pytest

from tests.migrations.conftest import ROOT, SQLITE

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs/write/testing.md").read_text()
PLUGIN = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["entry-points"]["pytest11"]["pgbroker"]
PYTEST = ("-m", "pytest", "--disable-plugin-autoload", "-p", PLUGIN)
PYTEST_DJANGO = (*PYTEST, "-p", "pytest_django.plugin")

LEFTOVERS = """
import pytest
from django.test import TransactionTestCase
from django_pgbroker.testing import assert_not_enqueued
from shop.jobs import daily_report

def leave_a_job(self=None):
    assert_not_enqueued()
    daily_report.enqueue()

class Tests(TransactionTestCase):
    test_first = test_second = leave_a_job

@pytest.mark.parametrize("n", [1, 2])
def test_fixture(transactional_db, broker_clock, n):
    leave_a_job()

@pytest.mark.parametrize("n", [1, 2])
@pytest.mark.django_db(transaction=True)
def test_marker(n):
    leave_a_job()
"""

FLUSHED = """
from django.test import TransactionTestCase
from django_pgbroker.models import Schedule
from django_pgbroker.testing import assert_not_enqueued
from shop.jobs import daily_report

class Plain(TransactionTestCase):
    def test_first(self):
        assert_not_enqueued()
        self.assertEqual(Schedule.objects.count(), 1)
        daily_report.enqueue()

    test_second = test_first

class AvailableApps(Plain):
    available_apps = ["django_pgbroker", "shop"]

class SerializedRollback(Plain):
    serialized_rollback = True

class ResetSequences(Plain):
    reset_sequences = True
"""

TWO_DATABASES = """
from django.contrib.auth.models import Group
from django.db import IntegrityError, transaction
from django.test import TestCase
from django_pgbroker import job
from django_pgbroker.testing import assert_enqueued, freeze_clock, run_jobs

@job("shop.create")
def create(name):
    with transaction.atomic():
        transaction.on_commit(lambda: Group.objects.create(name="committed"))
        Group.objects.create(name=name)

class Tests(TestCase):
    databases = "__all__"

    def test_first(self):
        with freeze_clock() as clock:
            create.using(delay=60).enqueue_many([{"name": "a"}] * 2)
            assert_enqueued(create, "a")
            clock.advance(60)
            first, second = run_jobs(raise_errors=False)
        self.assertIsNone(first.error)
        self.assertIsInstance(second.error, IntegrityError)
        self.assertEqual(Group.objects.count(), 2)

    test_second = test_first
"""


@pytest.fixture
def shop(project):
    project.apps = ["django_pgbroker", "shop"]
    project.configure()
    (project.folder / "shop/tests").mkdir(parents=True)
    (project.folder / "shop/__init__.py").touch()
    (project.folder / "shop/tests/__init__.py").touch()
    for path, code in re.findall(r"```python\n# (shop/\S+)\n(.*?)```", PAGE, re.DOTALL):
        (project.folder / path).write_text(code)
    return project


@pytest.mark.parametrize("option", ["--parallel=2", "--parallel=1"])
def test_the_examples_pass_with_djangos_runner_and_flush_cleans_up(shop, option):
    (shop.folder / "test_flushed.py").write_text(FLUSHED)

    assert f"Ran {PAGE.count('    def test_') + 8} tests" in shop.run("-m", "django", "test", "--noinput", option)


def test_the_examples_pass_with_pytest_and_the_plugin_cleans_up(shop):
    (shop.folder / "test_leftovers.py").write_text(LEFTOVERS)

    assert f"{PAGE.count('def test_') + 6} passed" in shop.run(*PYTEST_DJANGO)


def test_helpers_work_when_jobs_and_data_are_in_different_databases(project):
    project.apps += ["django.contrib.contenttypes", "django.contrib.auth"]
    project.configure(default=SQLITE, jobs=project.database.settings())
    with (project.folder / "project_settings.py").open("a") as settings:
        settings.write('PGBROKER = {"DATABASE": "jobs"}')
    (project.folder / "test_two.py").write_text(TWO_DATABASES)

    assert "Ran 2 tests" in project.run("-m", "django", "test", "--noinput")


def test_the_plugin_ignores_a_project_that_is_tested_on_sqlite(project):
    project.configure(default=SQLITE)
    (project.folder / "test_other.py").write_text("def test_other(transactional_db): pass")

    assert "1 passed" in project.run(*PYTEST_DJANGO)


def test_the_plugin_imports_nothing_in_other_projects(project):
    (project.folder / "test_other.py").write_text("import sys\ndef test_other(): assert 'django' not in sys.modules")

    assert "1 passed" in project.run(*PYTEST)
