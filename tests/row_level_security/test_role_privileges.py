"""Each role can do its work with a real login, and nothing more."""

import re
import threading
from datetime import timedelta

import psycopg
import pytest
from django.core.management import CommandError, call_command
from django.db import transaction
from django.utils import timezone

import django_pgbroker as broker
from django_pgbroker import JobState, all_tenants, tenant
from django_pgbroker.maintenance.registry import ALL_TASKS
from django_pgbroker.maintenance.retention import PayloadFilePruner
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.timing import WorkCheck
from django_pgbroker.maintenance.waiting_jobs import Expirer
from django_pgbroker.models import AuditEntry, Job, JobStep
from django_pgbroker.operations.doctor.runner import run_checks
from django_pgbroker.operations.setup.installation import has_stored_work, prepare_database
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.statement import statement, statement_names
from django_pgbroker.tenancy import Scope, Scoped
from tests.row_level_security.roles import run_sql
from tests.worker.handlers import declare, gate
from tests.worker.workers import QUICK, run_until_empty, start
from tools.write_schema import FILE

__all__ = ["declare", "gate", "run_until_empty", "start"]

pytestmark = pytest.mark.oldest

HOURLY = {"job": "tests.echo", "cron": "0 * * * *"}
ANN = {"actor": "ann"}


@pytest.fixture
def echo(roles, declare, settings, tmp_path):
    storage = {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "payloads": storage}
    quotas = {"max_pending": 100, "max_bytes": 10**6, "enqueue_rate": broker.RateLimit(100, per=60)}
    settings.PGBROKER = {**QUICK, "TENANCY": True, "PAYLOAD_STORAGE": "payloads", "TENANTS": {"*": quotas}}

    @declare(max_attempts=1, concurrency=broker.Concurrency(2))
    def echo(text="", *, ctx):
        ctx.progress(1, 2)
        ctx.run_step("first", lambda: 1)
        if text == "fail":
            raise ValueError(text)
        return text[:10]

    return echo


def run_maintenance():
    assert len(MaintenanceRunner("default", ALL_TASKS, threading.Event(), label="test").run_once()) == len(ALL_TASKS)


def test_the_worker_role_sends_alerts_about_a_tenant(roles, echo, run_until_empty, settings, mailoutbox):
    alerts = {"enabled": True, "recipients": ["ops@example.com"]}
    settings.PGBROKER = {**settings.PGBROKER, "ALERTS": alerts}
    settings.MAILERS = {"default": {"BACKEND": "django.core.mail.backends.locmem.EmailBackend"}}
    with tenant("acme"):
        echo.enqueue("fail")
    with roles.login("worker"):
        run_until_empty()
        call_command("pgbroker_alerts", "check")
    [email] = mailoutbox
    assert "raise ValueError" in email.body


def test_a_deferred_trigger_of_an_atomic_job_sees_only_its_tenant(roles, declare, run_until_empty):
    run_sql(
        """
        create table seen (tenant text, names text[]);
        create function look() returns trigger language plpgsql as $$ begin
            update seen
            set tenant = current_setting('pgbroker.tenant'), names = array(select name from pgbroker.tenant);
            return null;
        end $$;
        create constraint trigger look after insert on seen initially deferred for each row execute function look()
        """
    )

    @declare(atomic=True)
    def book():
        with all_tenants():
            run_sql("insert into seen default values")

    book.using(tenant="acme").enqueue()
    try:
        with roles.login("worker"):
            run_until_empty()
        assert run_sql("table seen") == [("acme", ["acme"])]
    finally:
        run_sql("drop table seen; drop function look")


def test_a_saga_is_saved_refused_and_forced_for_its_tenant(roles, declare, settings, run_until_empty):
    settings.PGBROKER = {**QUICK, "TENANCY": True}
    refund = declare("tests.refund")(lambda: None)

    @declare(max_attempts=1)
    def ship(ctx):
        try:
            ctx.run_step("ship", divmod, 1, 0)
        except ZeroDivisionError:
            with transaction.atomic(), ctx.step("refund"):
                raise

    with roles.login("producer"), tenant("acme"), broker.run_group("order", on_failed=refund.s()) as order:
        handle = order.enqueue(ship.name, {})
    with roles.login("worker"):
        run_until_empty()
    with roles.login("operator"), tenant("acme"):
        assert JobStep.objects.count() == 1
        assert broker.redrive_jobs(handle.id, **ANN).refused == 1
        assert broker.redrive_jobs(handle.id, force=True, **ANN).changed == 1
        assert not JobStep.objects.exists()


def test_a_producer_stores_a_chain_for_its_tenant(roles, declare, settings, run_until_empty):
    settings.PGBROKER = {**QUICK, "TENANCY": True}
    seen = []
    step = declare("tests.step")(lambda number, ctx: seen.append((ctx.tenant, number)))

    with roles.login("producer"), tenant("acme"):
        broker.chain(step.s(number) for number in range(3)).enqueue()
    with roles.login("worker"):
        run_until_empty()

    assert seen == [("acme", number) for number in range(3)]


def test_a_producer_stores_tags_and_new_keys_for_its_tenant(roles, declare, settings):
    settings.PGBROKER = {**QUICK, "TENANCY": True}
    tagged = declare("tests.tagged", tags=["a"])(lambda: None)
    unique = declare("tests.unique", unique=True)(lambda number: None)

    for name in ("acme", "other"):
        with roles.login("producer"), tenant(name):
            first = tagged.enqueue()
            with transaction.atomic():
                second = tagged.enqueue()
                handles = unique.enqueue_many([{"number": 1}, {"number": 2}])

            assert broker.jobs_for("a") == [second, first]
            assert not any(each.is_duplicate for each in handles)
            assert unique.enqueue(2) == handles[1]


def test_a_worker_runs_everything_that_a_producer_enqueues(roles, echo, declare, run_until_empty):
    @declare(atomic=True)
    def book(*, ctx):
        ctx.progress(1, 1)
        return echo.enqueue("follow-up").id

    @declare(debounce=broker.Debounce(3600, key="all"))
    def refresh(number): ...

    with roles.login("producer"), tenant("acme"):
        with transaction.atomic():
            first = echo.using(queue="new", tags=["order:7"]).enqueue("x" * 70_000)
        handles = [first, *broker.enqueue_many([echo.s("a"), echo.using(idempotency_key="k").s("b")])]
        with broker.run_group("import") as group:
            handles.append(book.using(group=group, depends_on=[first]).enqueue())
        handles.append(echo.using(depends_on=[{"kind": "signal", "name": "paid", "deadline": 3600}]).enqueue())
        broker.send_signal("paid", **ANN)
        debounced = refresh.enqueue(1)
        assert refresh.enqueue(2).id == debounced.id
        debounced.cancel()
        broker.create_schedule("hourly", HOURLY, **ANN)
    with roles.connect("producer") as client, client.transaction():
        client.execute("set local pgbroker.tenant = 'acme'")
        handles.append(
            broker.JobHandle(*client.execute("select pgbroker.enqueue('tests.echo', tenant => 'acme')").fetchone())
        )

    with roles.login("worker"):
        assert run_until_empty("default,new") == 0
        run_maintenance()

    with roles.login("producer"), tenant("acme"):
        assert {each.status() for each in handles} == {JobState.COMPLETED}
        assert (first.result(), first.progress().total) == ("x" * 10, 2)
        assert [each.id for each in broker.jobs_for("order:7")] == [first.id]
        assert group.status() is broker.GroupState.COMPLETED
        assert debounced.status() is JobState.CANCELLED


def test_an_operator_acts_for_some_tenants_and_can_read_the_audit_entries(roles, echo, run_until_empty):
    with tenant("acme"), broker.run_group("import") as group:
        dead = [echo.using(group=group).enqueue("fail").id for _ in range(3)]
    with roles.login("worker"):
        run_until_empty()
        run_maintenance()
    with all_tenants():
        ids = [echo.using(tenant=name, queue="slow").enqueue().id for name in ("acme", "globex", "other")]

    with roles.login("operator"), Scoped(Scope(("acme", "globex"))):
        assert broker.postpone_jobs(ids, delay=60, **ANN).changed == 2
        assert broker.run_jobs_now(ids, **ANN).changed == 2
        assert broker.set_job_priorities(ids, 5, **ANN).changed == 2
        assert broker.move_jobs(ids, "default", **ANN).changed == 2
        for job_id in (ids[0], dead[0]):
            broker.edit_job(job_id, {"text": "edited"}, **ANN)
            broker.clone_job(job_id, **ANN)
        assert broker.cancel_jobs(ids, **ANN).changed == 2
        assert broker.redrive_jobs(dead[:1], **ANN).changed == 1
        assert broker.discard_jobs(dead[1:2], **ANN).changed == 1
        assert broker.redrive_group(group.id, **ANN).changed
        assert broker.cancel_group(group.id, **ANN).changed
        own, now = {"tenant": "acme", **ANN}, timezone.now()
        broker.send_signal("paid", **own)
        broker.create_schedule("hourly", HOURLY, **own)
        broker.backfill_schedule("hourly", now - timedelta(hours=3), now - timedelta(hours=1), **own)
        for action in (
            broker.run_schedule_now,
            broker.disable_schedule,
            broker.enable_schedule,
            broker.delete_schedule,
        ):
            action("hourly", **own)
        visible = AuditEntry.objects.count()
        with tenant("globex"):
            assert {tuple(each.target["jobs"]) for each in AuditEntry.objects.all()} == {(ids[1],)}
    assert AuditEntry.objects.count() == visible


def test_an_operator_changes_queues_and_a_worker_runs_background_actions(roles, echo, run_until_empty):
    with tenant("acme"):
        handle = echo.using(delay=3600).enqueue()
    with roles.login("operator"):
        assert broker.pause_queue("default", **ANN)
        assert broker.resume_queue("default", **ANN)
        with tenant("acme"):
            assert broker.cancel_jobs(broker.JobFilter(job_type=echo.name), in_background=True, **ANN).background_job_id
    with roles.login("worker"):
        run_until_empty()
    assert handle.status() is JobState.CANCELLED


def test_keys_are_per_tenant_and_the_queue_limit_is_shared(roles, echo, settings):
    settings.PGBROKER = {"TENANCY": True, "QUEUES": {"default": {"max_pending": 2}}}
    with roles.login("producer"):
        for name in ("acme", "globex"):
            with tenant(name):
                keyed = echo.using(idempotency_key="same")
                assert [keyed.enqueue(name).is_duplicate for _ in range(2)] == [False, True]
        with tenant("acme"), pytest.raises(broker.QueueFull):
            echo.enqueue()


def test_the_shared_queue_count_is_the_same_query():
    source = FILE.read_text().partition("FUNCTION pgbroker.count_queue_depth(")[2].partition("REVOKE")[0]
    query = statement("count_queue_depth").text % {"name": "queue_name", "most": "most"}
    assert " ".join(query.split()) in " ".join(source.split())


def test_every_statement_is_granted_to_the_worker_or_the_operator(roles):
    def denied(role, names):
        with roles.connect(role) as client:
            for name in names:
                try:
                    client.execute("explain " + re.sub(r"%\(\w+\)s", "null", statement(name).text), {})
                except psycopg.errors.InsufficientPrivilege:
                    yield name

    operators_only = set(denied("worker", set(statement_names()) - {"fetch_arguments", "close_arguments"}))
    assert "edit_dead_letter" in operators_only
    erasure_only = {"scrub_audit_entries", "scrub_group_dependents", "scrub_run_groups"}
    setup_only = {"clear_copied_state", "add_names_with_ids", "move_old_dead_tasks"}
    assert set(denied("operator", operators_only)) == erasure_only | setup_only
    assert not set(denied("owner", erasure_only))


FORBIDDEN_FOR_ALL = [
    "update job set tenant_id = 1", "update archived_job set tenant_id = 1", "update job_payload set created_by = ''",
    "update archived_job set created_by = ''", "update job_payload set job_id = 1", "update tenant set name = 'x'",
    "update audit_entry set actor = ''", "delete from audit_entry", "truncate job", "create table pgbroker.mine ()",
    "alter table job disable row level security", "drop table execution_default",
]  # fmt: skip
WORKERS_ONLY = [
    "update job set lease_token = 1",
    "select drop_partition('x')",
    "select complete_job(1, 1, 1, null, '')",
]


@pytest.mark.parametrize(
    ("role", "forbidden"),
    [
        ("worker", []),
        ("operator", WORKERS_ONLY),
        (
            "producer",
            [*WORKERS_ONLY, "delete from archived_job", "update queue set paused_by = ''", "table audit_entry"],
        ),
        ("reader", [*WORKERS_ONLY, "delete from job", "select enqueue('x')"]),
    ],
)
def test_forbidden_statements(roles, role, forbidden):
    with roles.connect(role) as client:
        client.execute("set search_path = pgbroker; set pgbroker.tenants = '*'")
        for text in (*FORBIDDEN_FOR_ALL, *forbidden):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                client.execute(text)


def test_a_worker_moves_stranded_rows_to_protected_partitions_and_drops_old_ones(roles):
    run_sql(
        "insert into pgbroker.execution (job_id, lease_token, tenant_id, queue_id, job_type_id, leased_at, finished_at,"
        " attempt, outcome) select age, 1, age, 1, 1, now(), now() - age * interval '1 day', 1, 1"
        " from unnest('{30,60,200}'::int[]) as age"
    )
    with roles.connect("worker") as client:
        client.execute(
            "select pgbroker.create_partition('execution', 'execution_1', current_date - 32, current_date - 28)"
        )
    with roles.login("worker"):
        run_maintenance()

    assert run_sql("select job_id from pgbroker.execution order by 1") == [(30,), (60,)]
    assert run_sql("table pgbroker.execution_default") == []
    call_command("pgbroker_dbroles", "check")


@pytest.mark.parametrize(
    "call",
    [
        "drop_partition(max(relname)) from pg_class where relname ~ '^execution_[0-9w]{7}$'",
        "drop_partition('archived_job_dead')",
        "drop_partition('execution_default')",
        "drop_partition('job')",
        "create_partition('job', 'job_1', current_date + 99, current_date + 100)",
        "create_partition('execution', 'other', current_date + 99, current_date + 100)",
        "create_partition('execution', 'execution_2', current_date + 99, 'infinity')",
    ],
)
def test_partition_functions_refuse_other_targets(roles, call):
    with roles.connect("worker") as client, pytest.raises(psycopg.errors.InvalidParameterValue):
        client.execute(f"select pgbroker.{call}")


@pytest.mark.parametrize("command", [("pgbroker_worker", "--until-empty"), ("pgbroker_reaper", "--once")])
@pytest.mark.parametrize(
    ("role", "tenancy", "hint"),
    [("worker", False, "TENANCY"), ("producer", True, "_worker"), ("reader", True, "_worker")],
)
def test_misconfigured_process_refuses_to_start(roles, settings, *, command, role, tenancy, hint):
    settings.PGBROKER = {"TENANCY": tenancy}
    with roles.login(role), pytest.raises(CommandError, match=hint):
        call_command(*command)


def test_a_superuser_worker_also_needs_tenancy(roles, settings):
    settings.PGBROKER = {}
    with pytest.raises(CommandError, match="TENANCY"):
        call_command("pgbroker_worker", "--until-empty")


def test_parked_jobs_are_found_by_their_index_under_a_policy(roles):
    with roles.connect("operator") as client:
        client.execute("set enable_seqscan = off")
        query = f"explain {statement('find_unknown_types').text}"
        plan = psycopg.ClientCursor(client).execute(query, {"batch": 10, "head": 10, "lost_after": 3}).fetchall()
    assert any("Index Cond: (parked_on" in line for (line,) in plan)


def test_jobs_hidden_by_policy_are_not_treated_as_deleted(roles, echo, settings, tmp_path):
    with tenant("acme"):
        echo.enqueue("x" * 70_000)
    with roles.connect("producer") as client, pytest.raises(broker.ConfigurationError):
        PayloadFilePruner().tick(Gateway(client), 10)
    assert [each for each in tmp_path.rglob("*") if each.is_file()]

    settings.PGBROKER = {}
    with roles.login("owner"):
        assert has_stored_work("default")
        assert not Job.objects.exists()


@pytest.mark.parametrize("role", ["worker", "operator", "reader"])
def test_the_doctor_and_the_status_work(roles, role):
    with roles.login(role), all_tenants():
        findings = run_checks().findings
        call_command("pgbroker_status")
    assert findings["isolation"].level == "ok"
    assert not {topic: each.summary for topic, each in findings.items() if "denied" in each.summary}


def test_the_doctor_reports_a_login_that_bypasses_the_policies(roles):
    assert run_checks().findings["isolation"].level == "alarm"


def test_the_check_for_maintenance_work_sees_every_tenant(roles, echo):
    def is_idle():
        with roles.login("worker"):
            gateway = open_gateway("default", "test")
            with gateway.connection:
                return WorkCheck().can_skip(gateway, Expirer())

    assert is_idle()
    with tenant("acme"):
        echo.enqueue()
    assert not is_idle()


def test_a_worker_gathers_chunks_and_pauses_their_limit(roles, declare, run_until_empty, settings):
    settings.PGBROKER = {**settings.PGBROKER, "QUEUES": {"default": {"fair": True}}}
    limit, calls = broker.Concurrency(1, pause_on_retry_after=True), []

    @declare(chunk=3, chunk_wait=3600, arguments=dict, concurrency=limit, retry=broker.Constant(0))
    def embed(jobs):
        calls.append(len(jobs))
        if len(calls) == 1:
            error = ConnectionError()
            error.retry_after = 0.1
            raise error

    for name in ("acme", "bolt"):
        with roles.login("producer"), tenant(name):
            embed.enqueue_many([{}] * 3)

    with roles.login("worker"):
        assert run_until_empty() == 0

    assert calls == [3, 3, 3]
    assert run_sql("select count(paused_until) from pgbroker.limit_key") == [(1,)]


def test_a_worker_follows_a_rename_and_an_upcaster(roles, declare, run_until_empty):
    old = declare("tests.old", concurrency=broker.Concurrency(1, key="{account}"), schedule=broker.every(3600))
    with tenant("acme"):
        handle = old(lambda account=0: None).enqueue(7)
    prepare_database("default")
    registry.forget("tests.old")
    options = {"version": 2, "upcasters": {1: lambda old: {"number": old["account"]}}, "schedule": broker.every(3600)}
    new = declare("tests.new", aliases=["tests.old"], concurrency=broker.Concurrency(1, key="{number}"), **options)
    new(lambda number=0: number)

    with roles.login("worker"), all_tenants():
        run_until_empty()
        assert handle.result() == 7
        assert broker.sync_schedules().changed == ["tests.new"]

    assert run_sql("select name from pgbroker.job_limit") == [("tests.new:{number}",)]
    assert ("7",) in run_sql("select key from pgbroker.limit_key")


def test_a_sql_producer_gets_the_quotas_without_seeing_other_tenants(roles, declare, settings, run_until_empty):
    quotas = {"max_pending": 5, "max_bytes": 99, "enqueue_rate": broker.RateLimit(1, per=600)}
    settings.PGBROKER = {**QUICK, "TENANCY": True, "TENANTS": {"*": quotas}}
    job = declare("tests.work", tags=["billing"])(lambda: None)
    with tenant("globex"):
        job.enqueue()
    run_sql("insert into pgbroker.tenant (name) values ('acme')")
    with roles.login("worker"):
        run_until_empty()
    enqueue = "select pgbroker.enqueue('tests.work', tenant => %s)"
    with roles.connect("producer") as client:
        client.execute("set pgbroker.tenant = 'acme'")
        with client.transaction():
            client.execute(enqueue, ["acme"])
            assert client.execute("select name from pgbroker.tenant").fetchall() == [("acme",)]
            assert client.execute("select tag from pgbroker.job_tag").fetchall() == [("billing",)]
        for name, sqlstate in [("acme", "PB002"), ("globex", "42704")]:
            with pytest.raises(psycopg.Error) as raised:
                client.execute(enqueue, [name])
            assert raised.value.sqlstate == sqlstate
