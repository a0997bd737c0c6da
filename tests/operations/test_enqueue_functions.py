"""The SQL functions that enqueue a job."""

import re
from datetime import UTC, datetime
from pathlib import Path

import psycopg
import pytest
from django.db import connection, transaction

from django_pgbroker import BrokerDatabaseError, JobHandle, JobState
from django_pgbroker.migrations._schema_change import SchemaChange
from django_pgbroker.models import Job, JobPayload
from django_pgbroker.runtime.db.listener import CHANNEL
from django_pgbroker.store.statement import expand, statement
from operations.jobs import add


def test_the_function_that_enqueue_calls_has_the_current_definition_of_inserting(observer):
    [name] = re.findall(r"pgbroker\.(\w+)", statement("insert_job").text)
    source = observer.value(f"select prosrc from pg_proc where proname = '{name}'")

    assert " ".join(expand("{{ insert_one_job }}").split()) in " ".join(source.split())


def test_the_function_for_workflows_has_the_current_definition_of_inserting(observer):
    [name] = re.findall(r"pgbroker\.(\w+)", statement("insert_workflow").text)
    source = observer.value(f"select prosrc from pg_proc where proname = '{name}'")

    assert " ".join(expand("{{ insert_workflow_jobs }}").split()) in " ".join(source.split())


@pytest.mark.parametrize(
    ("call", "options"),
    [
        ("", {}),
        (
            ", queue => 'mail', priority => 5, run_at => '2090-01-01Z', max_attempts => 9, timeout_seconds => 7, "
            "tenant => 'acme', correlation_id => 'c', created_by => 'billing'",
            {
                "queue": "mail", "priority": 5, "run_at": datetime(2090, 1, 1, tzinfo=UTC), "max_attempts": 9,
                "timeout": 7, "tenant": "acme", "correlation_id": "c", "created_by": "billing",
            },
        ),
    ],
)  # fmt: skip
def test_the_public_function_stores_the_same_job_as_python(observer, call, options):
    ids = [add.using(**options).enqueue(1).id]
    ids.append(observer.value(f"""select pgbroker.enqueue('tests.add', '{{"left": 1}}'{call})"""))

    def columns(job_id):
        row = Job.objects.values().get(id=job_id) | JobPayload.objects.values().get(job_id=job_id)
        row["claim_order"] -= row["available_at"]
        varying = {"id", "job_id", "created_at", "transaction_id"} | (set() if call else {"available_at"})
        return {name: value for name, value in row.items() if name not in varying}

    assert columns(ids[0]) == columns(ids[1])
    assert JobHandle(ids[1]).status() is (JobState.SCHEDULED if call else JobState.PENDING)


@pytest.mark.parametrize(
    ("call", "sqlstate", "named"),
    [
        ("'tests.ad'", "42704", "tests.ad"),
        ("null", "42704", "job type"),
        ("'tests.add', queue => 'nowhere'", "42704", "nowhere"),
        ("'tests.add', tenant => 'nobody'", "42704", "nobody"),
        ("'tests.add', '[1]'", "22023", "arguments"),
        ("'tests.add', null", "22023", "arguments"),
        ("'tests.add', priority => 101", "22023", "priority"),
        ("'tests.add', run_at => 'infinity'", "22023", "run_at"),
        ("'tests.add', max_attempts => 0", "22023", "max_attempts"),
        ("'tests.add', timeout_seconds => 0", "22023", "timeout_seconds"),
        ("'tests.add', correlation_id => ''", "22023", "correlation_id"),
        ("'tests.add', created_by => repeat('x', 201)", "22023", "created_by"),
        ("'tests.add', version => 0", "22023", "version"),
    ],
)
def test_the_public_function_refuses_bad_input(observer, call, sqlstate, named):
    known = add.enqueue(1)

    with pytest.raises(psycopg.Error, match=named) as raised:
        observer.value(f"select pgbroker.enqueue({call})")

    assert raised.value.sqlstate == sqlstate
    assert observer.job_ids() == [known.id]


def test_the_documented_grants_are_enough_to_run_the_documented_examples(observer):
    add.enqueue(1)
    page = (Path(__file__).parents[2] / "docs/advanced/producers.md").read_text()
    examples, wake, grants = re.findall(r"```sql\n(.*?)```", page.replace("shop.send_receipt", "tests.add"), re.DOTALL)

    with observer.connection.transaction(force_rollback=True):
        observer.connection.execute(
            f"create role billing; {grants} set local role billing; {examples} {wake}", prepare=False
        )
        assert len(observer.job_ids()) == 3
    assert CHANNEL in wake


def test_a_role_that_could_enqueue_before_the_migration_needs_no_new_grant(observer):
    add.enqueue(1)
    change = SchemaChange("0010_enqueue_functions", migration="0010_enqueue_functions")
    grants = [
        f'grant {what} schema pgbroker to "Shop app"'
        for what in ("usage on", "all on all tables in", "all on all functions in")
    ]
    script = [change.reverse_sql, 'create role "Shop app"', *grants, change.sql, 'set local role "Shop app"']

    with observer.connection.transaction(force_rollback=True):
        observer.connection.execute(";".join(script), prepare=False)
        assert observer.value("select pgbroker.enqueue('tests.add')") == observer.job_ids()[1]


@pytest.mark.parametrize("count", [1, 2])
def test_enqueueing_before_the_migration_says_to_migrate(observer, count):
    add.enqueue(1)

    with transaction.atomic():
        connection.cursor().execute(SchemaChange("0010_enqueue_functions", migration="0010").reverse_sql)
        with pytest.raises(BrokerDatabaseError, match="migrate"):
            add.enqueue_many([{"left": 1}] * count)
        transaction.set_rollback(True)
