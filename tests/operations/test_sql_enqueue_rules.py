"""``pgbroker.enqueue`` applies quotas and sequence keys, and refuses the options that it lacks."""

import json
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from unittest import mock
from uuid import UUID, uuid4

import psycopg
import pytest
from django.db import connection, transaction

import django_pgbroker as broker
from django_pgbroker.migrations._schema_change import _FOLDER
from django_pgbroker.models import EnqueueQuota, Job
from django_pgbroker.operations.enqueue import backpressure
from django_pgbroker.operations.setup.installation import prepare_database
from django_pgbroker.registry import registry
from django_pgbroker.runtime.declarations import sync_limits
from django_pgbroker.store.statement import statement
from django_pgbroker.testing import run_jobs
from operations.jobs import add
from tests.maintenance.waiting import wait_until
from tests.messages import mentions
from tests.worker.handlers import declare

__all__ = ["declare"]

pytestmark = pytest.mark.oldest

QUEUE_FULL, QUOTA_EXCEEDED, NOT_GRANTED, REFUSED = "PB001", "PB002", "42501", "0A000"
ID = uuid4()

#: The grants that 0.2.0 documented.
RELEASED_GRANTS = """
create role billing;
grant usage on schema pgbroker to billing;
grant execute on function pgbroker.enqueue, pgbroker.insert_job_v1, pgbroker.clock to billing;
grant select on pgbroker.queue, pgbroker.job_type, pgbroker.tenant to billing;
grant insert, select (id) on pgbroker.job to billing;
grant insert on pgbroker.job_payload to billing;
"""


class Client:
    """A producer that only speaks SQL."""

    def __init__(self, own_connection):
        self.connection, self.warnings = own_connection, []
        own_connection.add_notice_handler(self._receive)

    def _receive(self, notice):
        self.warnings.append((notice.sqlstate, f"{notice.message_primary} {notice.message_hint}"))

    def enqueue(self, job_type="tests.add", arguments=None, options=""):
        """Return the job's ID, or the SQLSTATE of the error."""
        try:
            with self.connection.transaction():
                query = f"select pgbroker.enqueue(%s, %s::jsonb{options})"
                return self.connection.execute(query, [job_type, json.dumps(arguments or {})]).fetchone()[0]
        except psycopg.Error as error:
            self.error, self.hint = error.diag.message_primary, error.diag.message_hint
            return error.sqlstate


@pytest.fixture
def client(observer):
    return Client(observer.connection)


@pytest.fixture
def deploy(settings, broker_database):
    def deploy(**values):
        settings.PGBROKER = values
        prepare_database("default")

    return deploy


def read_script(suffix):
    [path] = _FOLDER.glob(f"*_enqueue_rules{suffix}")
    return path.read_text()


def sequence_of(job_id):
    return Job.objects.get(id=job_id).sequence_id


def apply(account: int | str | None, region="eu", price: Decimal = Decimal("1.50"), user: UUID | None = None): ...


@pytest.fixture
def ordered(declare, deploy):
    job = declare("tests.apply", sequence_key="100%:{account}/{region}/{price}/{user}", aliases=["tests.old"])(apply)
    deploy()
    yield job
    registry.forget("tests.old")


def test_python_and_sql_compute_the_same_sequence_key(client, ordered):
    cases = [{"account": each} for each in (7, -(10**30), "a'%s\"\\ é🦊", "", None)]
    cases += [{"account": 1, "region": True}, {"account": 1, "user": ID}]
    for arguments in cases:
        by_sql = client.enqueue("tests.apply", json.loads(json.dumps(arguments, default=str)))
        assert sequence_of(by_sql) == sequence_of(ordered.enqueue(**arguments).id) is not None, arguments
    assert sequence_of(client.enqueue("tests.old", {"account": 7})) == sequence_of(ordered.enqueue(7).id)
    assert client.warnings == []


def test_a_key_that_python_could_write_differently_is_refused(client, ordered):
    for name, arguments in [
        ("account", {}),
        ("region", {"account": 1, "region": 1.0}),
        ("region", {"account": 1, "region": {"a": 1}}),
        ("region", {"account": 1, "region": "1.50", "pgbroker.types": {"region": "decimal"}}),
        ("price", {"account": 1, "price": "1.50"}),
        ("user", {"account": 1, "user": "ABCDEF00-0000-4000-8000-000000000000"}),
    ]:
        assert client.enqueue("tests.apply", arguments) == REFUSED
        assert mentions(client.error, "tests.apply", "sequence_key", f"'{name}'")


def test_the_key_of_an_older_version_is_refused(client, declare, deploy):
    declare("tests.new", sequence_key="{n}", version=2, upcasters={1: lambda old: {"n": old["n"] * 100}})(lambda n: n)
    deploy()
    assert sequence_of(client.enqueue("tests.new", {"n": 1}, ", version => 2")) is not None
    assert client.enqueue("tests.new", {"n": 1}, ", version => 1") == REFUSED
    assert mentions(client.error, "sequence_key", "version")


def test_a_call_without_a_version_is_upcast_from_the_first(client, declare, deploy):
    declare("tests.charge", version=2, upcasters={1: lambda old: {"cents": old["euros"] * 100}})(lambda cents: cents)
    deploy()
    old, new = (
        client.enqueue("tests.charge", {"euros": 20}),
        client.enqueue("tests.charge", {"cents": 5}, ", version => 2"),
    )
    run_jobs()
    assert [broker.JobHandle(each).result() for each in (old, new)] == [2000, 5]


@pytest.mark.parametrize("text", ["Hello, world, ", '": ", \\', "é ", "a: null\null\x01"])
def test_sql_and_python_refuse_the_same_size(client, declare, deploy, text):
    declare("tests.sized")(lambda **arguments: None)
    arguments = {"a, b": [text * 100, {"b": None, "c": [2.50, None, {}, text]}]}
    size = len(json.dumps(arguments, ensure_ascii=False, separators=(",", ":")).encode())
    for limit, is_accepted in ((size, True), (size - 1, False)):
        deploy(PAYLOAD_LIMIT_BYTES=limit)
        assert isinstance(client.enqueue("tests.sized", arguments), int) is is_accepted


def test_jobs_from_both_producers_run_in_order(client, declare, deploy):
    ran = []
    step = declare("tests.step", sequence_key="steps")(lambda number: ran.append(number))  # noqa: PLW0108
    deploy()
    step.enqueue(1)
    client.enqueue("tests.step", {"number": 2}, ", priority => 100")
    run_jobs()
    assert ran == [1, 2]


@pytest.mark.parametrize(
    "options", [{"unique": True}, {"debounce": broker.Debounce(5)}, {"sensitive": ["card"]}], ids=min
)
def test_an_option_that_sql_cannot_apply_is_refused_until_it_is_removed(client, declare, deploy, options):
    declare("tests.pay", **options)(lambda card: None)
    deploy()
    assert client.enqueue("tests.pay", {"card": "4242"}) == REFUSED
    assert mentions(client.error, "tests.pay", *options)
    assert "4242" not in client.error
    assert not Job.objects.exists()

    registry.forget("tests.pay")
    declare("tests.pay", concurrency=broker.Concurrency(1, key="{card}"))(lambda card: None)
    deploy()
    assert Job.objects.filter(id=client.enqueue("tests.pay", {"card": "4242"})).exists()


@pytest.mark.parametrize(
    ("values", "sqlstate", "error"),
    [
        ({"QUEUES": {"default": {"max_pending": 2}}}, QUEUE_FULL, broker.QueueFull),
        ({"TENANTS": {"*": {"max_pending": 2}}}, QUOTA_EXCEEDED, broker.QuotaExceeded),
        ({"TENANTS": {"*": {"max_bytes": 1}, "default": {"max_bytes": 22}}}, QUOTA_EXCEEDED, broker.QuotaExceeded),
        (
            {"TENANTS": {"default": {"enqueue_rate": broker.RateLimit(2, per=600)}}},
            QUOTA_EXCEEDED,
            broker.QuotaExceeded,
        ),
    ],
)
@mock.patch.object(backpressure, "_SLOW_SECONDS", 3600)  # Python would reuse a slow measurement.
def test_both_producers_share_a_quota(client, deploy, values, sqlstate, error):
    deploy(**values)
    broker.enqueue("tests.add", {"left": 1})
    client.enqueue(arguments={"left": 2})

    assert client.enqueue(arguments={"left": 3}) == sqlstate
    with pytest.raises(error):
        broker.enqueue("tests.add", {"left": 3})
    assert Job.objects.count() == 2

    deploy()
    client.enqueue()
    assert (Job.objects.count(), client.warnings) == (3, [])


def test_one_statement_cannot_exceed_a_large_quota(client, deploy):
    deploy(QUEUES={"default": {"max_pending": 1_001}})
    add.enqueue_many([{"left": 1}] * 995)
    fill = "select pgbroker.enqueue('tests.add') from generate_series(1, %s)"
    with pytest.raises(psycopg.Error) as raised:
        client.connection.execute(fill, [7])
    assert raised.value.sqlstate == QUEUE_FULL
    assert client.connection.execute(fill, [6]).rowcount == 6


def test_open_transactions_do_not_wait_for_each_other_or_for_a_deploy(client, other_gateway, deploy):
    rate = broker.RateLimit(1, per=600)
    deploy(TENANTS={"*": {"enqueue_rate": rate}})
    with client.connection.transaction(force_rollback=True):
        client.enqueue()
        deploy(TENANTS={"*": {"enqueue_rate": rate, "max_pending": 9}})
        kept = Client(other_gateway.connection).enqueue()
    assert client.enqueue() == QUOTA_EXCEEDED
    assert [each.id for each in Job.objects.all()] == [kept]


def test_two_processes_can_store_the_quotas_at_once(client, deploy, settings):
    def sync():
        try:
            sync_limits("default")
        finally:
            connection.close()

    deploy()
    settings.PGBROKER = {"TENANTS": {"*": {"max_pending": 1}}}
    with ThreadPoolExecutor(1) as pool:
        with transaction.atomic():
            sync_limits("default")
            second = pool.submit(sync)
            wait_until(lambda: client.connection.execute("select from pg_locks where not granted").rowcount, "a wait")
        second.result()
    assert EnqueueQuota.objects.count() == 1


def test_a_login_from_before_the_migration_gets_the_quotas(client, deploy):
    deploy()
    script = f"""
        {read_script(".reverse.sql")} {RELEASED_GRANTS} {read_script(".sql")}
        update pgbroker.job_type set enqueue_rules = '{{"quota_owner": "code"}}';
        insert into pgbroker.enqueue_quota values ('code', 'max_bytes', '*', 2, null, false);
        set local role billing
    """
    with client.connection.transaction(force_rollback=True):
        client.connection.execute(script, prepare=False)
        assert isinstance(client.enqueue(), int)
        assert (client.enqueue(), client.warnings) == (QUOTA_EXCEEDED, [])


@pytest.mark.parametrize(
    ("values", "tags"), [({"TENANTS": {"*": {"max_pending": 5}}}, []), ({}, ["billing"])], ids=["quota", "tags"]
)
def test_a_login_is_refused_only_where_it_needs_a_missing_grant(client, declare, deploy, values, tags):
    declare("tests.charge", tags=tags)(lambda: None)
    declare("tests.plain")(lambda: None)
    deploy(**values)
    with client.connection.transaction(force_rollback=True):
        client.connection.execute(f"{RELEASED_GRANTS} set local role billing", prepare=False)
        assert not tags or isinstance(client.enqueue("tests.plain"), int)
        assert client.enqueue("tests.charge") == NOT_GRANTED

        grant = client.hint.removeprefix("Run: ")
        client.connection.execute(f"reset role; {grant} set local role billing", prepare=False)
        assert isinstance(client.enqueue("tests.charge"), int)


def test_the_function_has_the_current_queries_for_quotas():
    source = " ".join(read_script(".sql").split())
    values = {"name": "tenant_name", "most": "quota.maximum", "period": "quota.per_seconds", "jobs": 1}
    for name in ("count_tenant_jobs", "count_tenant_bytes", "count_recent_enqueues", "record_enqueues"):
        assert " ".join((statement(name).text % values).split()).rstrip(";") in source
