"""A project with jobs in its database can still use dumpdata, loaddata, flush and Django's test databases."""

import json

import pytest

from tests.migrations.conftest import SQLITE

pytestmark = pytest.mark.slow

APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_pgbroker", "django.contrib.sessions", "shop"]

JOBS = """
from django_pgbroker import job

@job("shop.add", max_attempts=1)
def add(a, b):
    return a + b
"""

OWN_COMMAND = """
from django.core.management.commands import dumpdata

class Command(dumpdata.Command):
    def handle(self, *labels, **options):
        open("own_command_ran", "w").close()
        return super().handle(*labels, **options)
"""

ROUND_TRIPS = """
import django
django.setup()
from django.contrib.auth.models import Permission, User
from django.core.management import call_command
from django_pgbroker.models import ArchivedJob, Job
from shop.jobs import add

call_command("migrate", verbosity=0)
call_command("migrate", database="other", verbosity=0)
User.objects.create(username="ada").user_permissions.add(Permission.objects.get(codename="view_job"))
add.enqueue(1, 2), add.enqueue(1, "fails")
call_command("pgbroker_worker", "--until-empty", "--no-maintenance")
last = add.enqueue(3, 4)

for name, *arguments in [
    ["plain.json"], ["all.jsonl", "--all"], ["natural.xml", "--natural-foreign", "--natural-primary"],
    ["named.json", "auth", "contenttypes", "django_pgbroker"],
]:
    call_command("dumpdata", *arguments, output=name, format=name.split(".")[1])
    call_command("flush", interactive=False)
    call_command("loaddata", name)
    assert User.objects.get().user_permissions.get().codename == "view_job"
    assert (Job.objects.count(), ArchivedJob.objects.count()) == (1, 2)
assert add.enqueue(5, 6).id > last.id
call_command("dumpdata", database="other", output="sqlite.json")
call_command("loaddata", "named.json", database="other")
"""

TESTS = """
from django.contrib.auth.models import Permission
from django.test import TransactionTestCase
from django_pgbroker import delete_schedule
from django_pgbroker.models import Schedule
from django_pgbroker.testing import run_jobs
from shop.jobs import add

class First(TransactionTestCase):
    serialized_rollback = True

    def test_one(self):
        self.assertTrue(Permission.objects.filter(codename="view_job").exists())
        delete_schedule(Schedule.objects.get(name="nightly").pk, actor="test")
        self.assertEqual(len(run_jobs()), 1)
        add.enqueue(1, 2)

    test_two = test_one

class Second(First):
    reset_sequences = True
"""

DATA_MIGRATION = """
from django.db import migrations
from django_pgbroker import create_schedule
from shop.jobs import add

def fill(*_):
    create_schedule("nightly", {"job": "shop.add", "arguments": {"a": 1, "b": 2}, "cron": "0 0 1 1 *"}, actor="shop")
    add.using(tenant="acme", tags=["100%"]).enqueue(40, 2)

class Migration(migrations.Migration):
    dependencies = [("django_pgbroker", "__latest__")]
    operations = [migrations.RunPython(fill)]
"""


@pytest.fixture
def shop(project):
    project.apps = APPS
    project.configure(other={**SQLITE, "NAME": str(project.folder / "other.sqlite3")})
    package = project.folder / "shop"
    (package / "management/commands").mkdir(parents=True)
    files = {"__init__": "", "jobs": JOBS, "tests": TESTS, "management/commands/dumpdata": OWN_COMMAND}
    for name, text in files.items():
        (package / f"{name}.py").write_text(text)
    return project


@pytest.mark.expects_errors("job.dead", "TypeError")
def test_every_kind_of_dump_loads_and_leaves_the_jobs_alone(shop):
    shown = shop.run("-c", ROUND_TRIPS)

    def models_in(name):
        return {each["model"] for each in json.loads((shop.folder / name).read_text())}

    assert not any(model.startswith("django_pgbroker") for model in models_in("plain.json"))
    assert "django_pgbroker.archivedjob" in models_in("named.json")
    assert shown.count("pg_dump") == 5, "three dumps leave jobs out, and two loads skip them"
    assert (shop.folder / "own_command_ran").exists()


def test_serialized_rollback_works_in_cloned_test_databases(shop):
    (migrations := shop.folder / "shop/migrations").mkdir()
    (migrations / "__init__.py").touch()
    (migrations / "0001_fill.py").write_text(DATA_MIGRATION)

    shown = shop.run("-m", "django", "test", "--noinput", "--parallel=2")

    assert "Cloning" in shown
    assert "Ran 4 tests" in shown
