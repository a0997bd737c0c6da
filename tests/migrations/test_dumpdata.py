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

    assert not {"django_pgbroker.job", "django_pgbroker.archivedjob"} & models_in("plain.json")
    assert "django_pgbroker.archivedjob" in models_in("named.json")
    assert shown.count("1 unfinished job and 1 dead letter") == 3
    assert shown.count("pg_restore") == 2, "two loads skip the jobs"
    assert (shop.folder / "own_command_ran").exists()


CONFIGURATION = """
import datetime, django
django.setup()
from django.core.management import CommandError, call_command
from django.db import connection
import django_pgbroker as broker
from django_pgbroker.models import Breaker, JobType, LegalHold, Limit, Queue, Schedule, Tenant
from shop.jobs import add
from shop.models import Team

def start_again(*tenants):
    with connection.cursor() as cursor:
        cursor.execute("truncate shop_team cascade")
        for table in "schedule legal_hold job_limit limit_job_type breaker job job_payload queue job_type".split():
            cursor.execute(f"delete from pgbroker.{table}")
        cursor.execute("delete from pgbroker.tenant where name <> 'default'")
    call_command("migrate", verbosity=0)
    with connection.cursor() as cursor:
        cursor.execute("alter table pgbroker.tenant alter id restart with 2")
    for name in tenants:
        Tenant.objects.create(name=name)

def describe():
    return [
        list(rows) for rows in (
            Schedule.objects.order_by("name").values_list("tenant__name", "name", "definition", "is_enabled", "owner"),
            Schedule.objects.filter(name="acme's").values_list("next_run_at", "wake_at"),
            Queue.objects.exclude(paused_at=None).values_list("name", "paused_by", "pause_reason", "ageing_seconds"),
            JobType.objects.exclude(quarantined_at=None).values_list("name", "quarantine_reason"),
            Limit.objects.values_list("name", "kind", "maximum", "per_seconds", "burst", "overridden_by"),
            Breaker.objects.values_list("name", "state", "probes_at", "changed_by"),
            LegalHold.objects.values_list("tenant__name", "placed_by", "reason"),
            Team.objects.order_by("pk").values_list("tenant__name", "partners__name"),
        )
    ]

call_command("migrate", run_syncdb=True, verbosity=0)
hourly = {"job": "shop.add", "arguments": {"a": 1, "b": 2}, "every": 3600}
broker.create_schedule("acme's", hourly, actor="ada", tenant="acme")
broker.create_schedule("off", {"job": "shop.nightly", "cron": "0 0 1 1 *"}, actor="ada", is_enabled=False)
broker.disable_schedule("shop.nightly", actor="ada")
broker.pause_queue("default", actor="ada", reason="Outage", until=datetime.timedelta(days=1))
broker.set_queue("default", ageing_seconds=5, actor="ada")
broker.quarantine_job_type("shop.add", actor="ada", reason="Crashes")
broker.set_limit("tenant:acme", concurrency=2, weight=3, rate=5, per=60, actor="ada")
broker.set_limit("shop.nightly", concurrency=1, actor="ada")
call_command("pgbroker_worker", "--until-empty", "--no-maintenance", "--queues", "other")
broker.open_breaker("type:shop.nightly", actor="ada")
call_command("pgbroker_holds", "place", "acme", "--reason", "Case 7")
acme = Tenant.objects.get(name="acme")
for tenant in acme, Tenant.objects.create(name="zeta"), Tenant.objects.create(name="abc"):
    Team.objects.create(tenant=tenant).partners.add(acme)
expected = describe()
assert all(expected), expected

for name, *arguments in [["plain.json"], ["natural.xml", "--natural-foreign", "--natural-primary"], ["lines.jsonl"]]:
    call_command("dumpdata", *arguments, output=name, format=name.split(".")[1], exclude=["auth", "contenttypes"])
    start_again()
    call_command("loaddata", name)
    assert describe() == expected, (name, describe(), expected)
    call_command("flush", interactive=False)
    call_command("loaddata", name)
    assert describe() == expected, (name, describe(), expected)

call_command("dumpdata", "shop", output="shop.json")
call_command("dumpdata", "django_pgbroker.Tenant", output="tenants.json")
for commands in [["shop.json", "tenants.json"]], [["tenants.json"], ["shop.json"]]:
    start_again()
    for labels in commands:
        call_command("loaddata", *labels)
    assert describe()[-1] == expected[-1]
    Tenant.objects.create(name="new")

for taken in "globex", "zeta":
    start_again(taken)
    try:
        call_command("loaddata", "shop.json", "tenants.json")
    except CommandError as error:
        assert "shop.Team" in str(error) and not Team.objects.exists()
    else:
        raise AssertionError("The teams belong to the wrong tenants.")

start_again()
call_command("loaddata", "plain.json")
call_command("dumpdata", "django_pgbroker.Schedule", output="schedules.json")
start_again()
call_command("loaddata", "schedules.json", exclude=["django_pgbroker"])
assert Schedule.objects.count() == 1
call_command("loaddata", "schedules.json")
assert describe()[0] == expected[0]
broker.run_schedule_now("acme's", actor="ada")
"""

NIGHTLY = """
from django_pgbroker import CircuitBreaker, cron

@job("shop.nightly", schedule=cron("0 0 1 1 *"), breaker=CircuitBreaker())
def nightly():
    pass
"""

MODELS = """
from django.db import models

class Team(models.Model):
    tenant = models.OneToOneField("django_pgbroker.Tenant", models.CASCADE, db_constraint=False)
    partners = models.ManyToManyField("django_pgbroker.Tenant", related_name="+", db_constraint=False)
"""


def test_a_dump_restores_what_operators_have_configured(shop):
    (shop.folder / "shop/jobs.py").write_text(JOBS + NIGHTLY)
    (shop.folder / "shop/models.py").write_text(MODELS)

    shop.run("-c", CONFIGURATION)


def test_serialized_rollback_works_in_cloned_test_databases(shop):
    (migrations := shop.folder / "shop/migrations").mkdir()
    (migrations / "__init__.py").touch()
    (migrations / "0001_fill.py").write_text(DATA_MIGRATION)

    shown = shop.run("-m", "django", "test", "--noinput", "--parallel=2")

    assert "Cloning" in shown
    assert "Ran 4 tests" in shown
