"""``pgbroker.enqueue`` has the same defaults and limits as ``enqueue()``."""

import json
from contextlib import nullcontext

import psycopg
import pytest

import django_pgbroker as broker
from django_pgbroker.domain.payload import DEFAULT_LIMIT_BYTES, MAX_DEPTH, MAX_INTEGER_BITS
from django_pgbroker.migrations._schema_change import SchemaChange
from django_pgbroker.models import Job, JobPayload, JobTag, JobType
from django_pgbroker.testing import run_jobs
from tests.operations.test_sql_enqueue_rules import RELEASED_GRANTS, client, deploy
from tests.worker.handlers import declare

__all__ = ["client", "declare", "deploy"]

pytestmark = pytest.mark.oldest

INVALID, UNKNOWN = "22023", "42704"
OWN = {"queue": "mail", "priority": "user", "max_attempts": 1, "timeout": 7, "version": 3, "tags": ["b", "a"]}
PROJECT = {"DEFAULT_QUEUE": "main", "DEFAULT_PRIORITY": -5, "DEFAULT_MAX_ATTEMPTS": 4, "DEFAULT_TIMEOUT_SECONDS": 9}
ROUTES = {"ROUTES": {"tests.ch*": "routed"}}


def stored(job_id):
    row = Job.objects.values().get(id=job_id) | JobPayload.objects.values().get(job_id=job_id)
    row["claim_order"] -= row["available_at"]
    row["tags"] = sorted(JobTag.objects.filter(job_id=job_id).values_list("tag", "tenant_id"))
    return {name: row[name] for name in row.keys() - {"id", "job_id", "created_at", "available_at", "transaction_id"}}


def nest(levels):
    return json.loads("[" * levels + "]" * levels)


@pytest.mark.parametrize(
    ("options", "values"),
    [
        (OWN, {}),
        (OWN, PROJECT),
        ({"max_attempts": None}, PROJECT),
        ({"atomic": True}, {}),
        (OWN, ROUTES),
        (OWN, ROUTES | {"TENANTS": {"zoë": {"queue": "own"}}}),
        (OWN, ROUTES | {"TENANTS": {"*": {"queue": "shared"}, "zoë": {"queue": "own"}}}),
    ],
)
def test_sql_stores_the_same_job_as_python(client, declare, deploy, options, values):
    charge = declare("tests.charge", **options)(lambda: None)
    deploy(**values)
    for given, call in [
        ({}, ""),
        ({}, ", queue => null, priority => null, max_attempts => null, timeout_seconds => null, version => null"),
        ({"tenant": "zoë"}, ", tenant => 'zoë'"),
        (
            {"tenant": "zoë", "queue": "default", "priority": 0, "max_attempts": 3, "timeout": 300},
            ", tenant => 'zoë', queue => 'default', priority => 0, max_attempts => 3, timeout_seconds => 300",
        ),
    ]:
        expected = stored(charge.using(**given).enqueue().id)
        assert stored(client.enqueue("tests.charge", options=call)) == expected, call
    assert client.warnings == []
    assert "zoë" not in str(JobType.objects.get(name="tests.charge").enqueue_defaults)


@pytest.mark.parametrize("options", [{"max_attempts": 1}, {"at_most_once": True}], ids=min)
def test_a_job_that_may_run_once_is_not_retried(client, declare, deploy, options):
    declare("tests.charge", **options)(lambda: 1 / 0)
    deploy()
    job_id = client.enqueue("tests.charge")
    assert len(run_jobs(raise_errors=False)) == 1
    assert broker.JobHandle(job_id).status() is broker.JobState.DEAD


def test_a_job_type_without_stored_defaults_gets_those_of_the_default_settings(client, declare, deploy):
    plain = declare("tests.plain", max_attempts=None)(lambda: None)
    deploy()
    source = client.connection.execute("select prosrc from pg_proc where oid = 'pgbroker.enqueue'::regproc").fetchone()
    built_in = source[0].partition("coalesce(defaults, '")[2].partition("'")[0]
    assert json.loads(built_in) == JobType.objects.get(name="tests.plain").enqueue_defaults

    client.connection.execute("update pgbroker.job_type set enqueue_defaults = null")
    assert stored(client.enqueue("tests.plain")) == stored(plain.enqueue().id)


def test_the_defaults_outlive_the_sync_of_an_earlier_release(client, declare, deploy):
    charge = declare("tests.charge", **OWN)(lambda: None)
    deploy()
    client.connection.execute("""update pgbroker.job_type set enqueue_rules = '{"skipped": ["tags"]}'""")
    assert stored(client.enqueue("tests.charge")) == stored(charge.enqueue().id)
    assert client.warnings == []


def test_an_invalid_default_stops_neither_a_deploy_nor_a_call_that_replaces_it(client, declare, deploy):
    declare("tests.charge", priority="user", queue="mail")(lambda: None)
    deploy(PRIORITY_LEVELS={"high": 1}, QUEUES=["default"])
    assert client.enqueue("tests.charge", options=", queue => 'default'") == INVALID
    assert client.enqueue("tests.charge", options=", priority => 1") == UNKNOWN
    assert isinstance(client.enqueue("tests.charge", options=", queue => 'default', priority => 1"), int)


def test_a_login_from_before_the_migration_gets_the_defaults(client, declare, deploy):
    declare("tests.charge", **OWN)(lambda: None)
    deploy()
    change = SchemaChange("0038_enqueue_defaults", migration="0038_enqueue_defaults")
    script = f"""
        create temporary table kept as select id, enqueue_defaults from pgbroker.job_type;
        {change.reverse_sql} {RELEASED_GRANTS} {change.sql}
        update pgbroker.job_type set enqueue_defaults = kept.enqueue_defaults from kept where kept.id = job_type.id;
        set local role billing
    """
    with client.connection.transaction(force_rollback=True):
        client.connection.execute(script, prepare=False)
        client.enqueue("tests.charge")
        client.connection.execute("reset role")
        assert client.connection.execute("select max_attempts from pgbroker.job").fetchall() == [(1,)]
        assert client.connection.execute("select from pgbroker.job_tag").rowcount == len(OWN["tags"])


@pytest.mark.parametrize(
    ("make", "most", "values"),
    [
        pytest.param(lambda size: "x" * size, DEFAULT_LIMIT_BYTES - len('{"value":""}'), {}, id="size"),
        pytest.param(lambda size: [1] * size, 494, {"PAYLOAD_LIMIT_BYTES": 1_000}, id="separators"),
        pytest.param(lambda size: "é" * size, 494, {"PAYLOAD_LIMIT_BYTES": 1_000}, id="bytes"),
        pytest.param(nest, MAX_DEPTH - 1, {}, id="depth"),
        pytest.param(lambda bits: ["x", 1 - 2**bits], MAX_INTEGER_BITS, {}, id="integer"),
    ],
)
def test_both_producers_have_the_same_limit(client, declare, deploy, *, make, most, values):
    take = declare("tests.take")(lambda value: None)
    deploy(**values)
    for size in (most, most + 1):
        with pytest.raises(broker.InvalidPayload) if size > most else nullcontext():
            take.enqueue(make(size))
        assert (client.enqueue("tests.take", {"value": make(size)}) == INVALID) is (size > most)
    assert Job.objects.count() == 2


@pytest.mark.parametrize(
    ("call", "named"),
    [
        ("repeat('x', 1000000)", "job_type"),
        ("'tests.step', queue => repeat('x', 1000000)", "queue"),
        ("'tests.step', tenant => repeat('x', 1000000)", "tenant"),
        ("'tests.step', jsonb_build_object('key', repeat('x', 1000000))", "sequence_key"),
        ("'tests.step', timeout_seconds => 3601", "3,600"),
    ],
)
def test_an_error_names_the_limit_without_repeating_the_value(client, declare, deploy, call, named):
    declare("tests.step", sequence_key="{key}", atomic=True)(lambda key: None)
    deploy()
    with pytest.raises(psycopg.errors.InvalidParameterValue, match=named) as raised:
        client.connection.execute(f"select pgbroker.enqueue({call})")
    assert len(str(raised.value)) < 500
