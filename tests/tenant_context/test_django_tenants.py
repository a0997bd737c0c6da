"""Workers in a project that uses django-tenants."""

import json

import psycopg
import pytest
from django.db import connection

from tests.worker_processes.processes import ManageProcess, database_of_this_run

pytestmark = pytest.mark.slow
pytest.importorskip("django_tenants")

KINDS = ["thread", "atomic", "process", "async"]

SET_UP = """
from django.core.management import call_command
from django_tenants.utils import schema_context
from django_pgbroker import enqueue, tenant

call_command("migrate_schemas", shared=True, run_syncdb=True, verbosity=0)
Customer(schema_name="acme").save(verbosity=0)
User.objects.create(username="shared")
with schema_context("acme"), tenant("acme"):
    User.objects.create(username="acme")
    enqueue("thread")
"""


@pytest.fixture
def database():
    name = f"{connection.settings_dict['NAME']}_schemas"
    connection.cursor().execute(f'create database "{name}"')
    with psycopg.connect(**{**connection.get_connection_params(), "dbname": name}, autocommit=True) as own:
        yield own
    connection.cursor().execute(f'drop database "{name}" with (force)')


def manage(database, *arguments, **settings):
    entry = {**database_of_this_run(), "NAME": database.info.dbname}
    more = {"DJANGO_SETTINGS_MODULE": "tests.tenant_context.schemas.settings"}
    process = ManageProcess(arguments, settings, entry, more)
    try:
        assert process.process.wait(120) == 0, process.output
    finally:
        process.kill()


def run(database, jobs, *flags, **settings):
    enqueue = "select pgbroker.enqueue(%s, %s, tenant => %s, max_attempts => 1)"
    ids = [database.execute(enqueue, [kind, json.dumps(given), name]).fetchone()[0] for kind, given, name in jobs]
    manage(
        database, "pgbroker_worker", "--until-empty", "--concurrency=1", *flags, ASYNC_DATABASE_THREADS=1, **settings
    )
    rows = database.execute("select result ->> 0 from pgbroker.archived_job where id = any (%s) order by id", [ids])
    return [name for (name,) in rows]


@pytest.mark.expects_errors("job.dead")
def test_a_schema_never_reaches_the_next_job_and_middleware_can_choose_it(database):
    manage(database, "shell", "-c", SET_UP, TENANCY=True)

    steps = [{"schema": "acme"}, {}, {"schema": "acme", "fails": True}, {}]
    jobs = [(kind, step, "default") for kind in KINDS for step in steps]
    assert run(database, jobs) == ["acme", "shared", None, "shared"] * len(KINDS)

    jobs = [(kind, {}, name) for kind in KINDS[:3] for name in ("acme", "default")]
    middleware = ["tests.tenant_context.schemas.customers.jobs.tenant_schema"]
    assert run(database, jobs, "--exclude-types=async", TENANCY=True, MIDDLEWARE=middleware) == ["acme", "shared"] * 3
