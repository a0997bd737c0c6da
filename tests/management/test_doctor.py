"""``pgbroker_doctor`` finds each problem and suggests a remedy, and reports nothing on a healthy system."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import timedelta
from io import StringIO
from pathlib import Path

import pytest
from django.core.management import CommandError, call_command
from django.db import connection
from django.test import override_settings
from django.utils import timezone
from psycopg import sql

from django_pgbroker.management.commands.pgbroker_doctor import Command
from django_pgbroker.operations.doctor import runner, server, sessions, tables
from django_pgbroker.operations.doctor.finding import CheckContext, Finding, Level
from django_pgbroker.operations.doctor.runner import CHECKS, Diagnosis
from django_pgbroker.operations.doctor.schema import EXPECTED_INDEXES
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.doctor import inspect_indexes
from tests import factories
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning, mentions

pytestmark = pytest.mark.oldest


@pytest.fixture
def subject(broker_database):
    gateway = open_gateway("default", "test doctor")
    yield CheckContext("default", gateway)
    gateway.connection.close()


@pytest.fixture
def fresh_queues(broker_database):
    """A healthy system: a queue that was just sampled and a live worker."""
    factories.QueueFactory(name="default", sampled_at=timezone.now(), pending_count=0)
    factories.WorkerFactory(name="alive", heartbeat_at=timezone.now(), clock_skew_seconds=0.01)
    connection.cursor().execute("update pgbroker.queue set sampled_at = now()")


def run_check(topic, subject):
    return CHECKS[topic](subject)


#: Topics that depend on the server's settings or on its other databases.
SERVER_TOPICS = {
    "connections",
    "wraparound",
    "replication_slots",
    "server_settings",
    "notify_queue",
    "wal_rate",
    "replication_lag",
    "scaling",
}

STATUS = {"ok": 0, "warning": 1, "alarm": 2}


def doctor(*arguments):
    """Run the command and return its exit status and output."""
    output = StringIO()
    try:
        call_command("pgbroker_doctor", *arguments, stdout=output)
    except SystemExit as end:
        return end.code, output.getvalue()
    return 0, output.getvalue()


def test_healthy_system_has_no_warnings(fresh_queues, rows):
    status, text = doctor("--json")
    found = json.loads(text)

    ours = {each["topic"]: each for each in found["findings"] if each["topic"] not in SERVER_TOPICS}
    assert {topic: each["summary"] for topic, each in ours.items() if each["level"] != "ok"} == {}
    assert {each["topic"] for each in found["findings"]} == set(CHECKS)
    assert status == STATUS[found["level"]]


def test_warnings_and_alarms_set_the_output_and_exit_status(fresh_queues, rows):
    factories.WorkerFactory(name="silent\x1b[2J", heartbeat_at=timezone.now() - timedelta(minutes=2))
    status, text = doctor()
    assert status == max(STATUS["warning"], STATUS[json.loads(doctor("--json")[1])["level"]])
    assert "warning  workers" in text
    assert "silent\\x1b[2J" in text
    assert "\x1b" not in text
    [workers] = [each for each in json.loads(doctor("--json")[1])["findings"] if each["topic"] == "workers"]
    assert workers["remedy"]
    assert "".join(workers["remedy"].split()) in "".join(text.split())

    rows.run(
        "insert into pgbroker.execution (job_id, lease_token, tenant_id, queue_id, job_type_id, leased_at, finished_at,"
        " attempt, outcome) values (1, 1, 1, 1, 1, now(), now() - interval '10 years', 1, 1)"
    )
    status, text = doctor()
    assert status == 2
    assert "alarm    default_partitions" in text


def test_expected_indexes_match_the_migrations(subject):
    found = {}
    for index in inspect_indexes(subject.gateway):
        # The dead letter partition has an index that the other partitions lack.
        if not index.is_partition or index.table in EXPECTED_INDEXES:
            found.setdefault(index.table, set()).add(index.name)
    # The names of this partition's indexes by tenant and type depend on whether they were built concurrently.
    found["archived_job_dead"] -= {
        name for name in found["archived_job_dead"] if "_tenant_" in name or "_type_" in name
    }
    assert found == EXPECTED_INDEXES


@contextmanager
def rolled_back(subject):
    """Roll back any schema changes at the end of the block."""
    with subject.gateway.connection.transaction(force_rollback=True):
        yield subject.gateway.connection


def test_missing_claim_index_raises_index_and_plan_alarms(subject):
    with rolled_back(subject) as raw:
        raw.execute("drop index pgbroker.job_claim")
        missing, plan = run_check("indexes", subject), run_check("claim_plan", subject)

    assert (missing.level, missing.figures["missing"]) == (Level.ALARM, ["job_claim"])
    assert plan.level is Level.ALARM
    assert mentions(plan.summary, "custom", "generic")
    assert run_check("claim_plan", subject).level is Level.OK


def test_invalid_and_unexpected_indexes_are_reported(subject):
    with rolled_back(subject) as raw:
        raw.execute("create index my_lure on pgbroker.job (tenant_id) where state = 0")
        extra = run_check("indexes", subject)
        raw.execute("update pg_index set indisvalid = false where indexrelid = 'pgbroker.job_due'::regclass")
        invalid = run_check("indexes", subject)

    assert (extra.level, extra.figures["extra"]) == (Level.WARNING, ["my_lure"])
    assert (invalid.level, invalid.figures["invalid"]) == (Level.ALARM, ["job_due"])
    assert "REINDEX INDEX CONCURRENTLY pgbroker.job_due" in invalid.remedy


def test_missing_and_unknown_migrations_are_reported(subject):
    name = "0001_initial"
    with connection.cursor() as cursor:
        cursor.execute(
            "insert into django_migrations (app, name, applied) values ('django_pgbroker', '9999_new', now())"
        )
        try:
            assert (run_check("migrations", subject).level, run_check("migrations", subject).figures["unknown"]) == (
                Level.WARNING,
                ["9999_new"],
            )
            cursor.execute(
                "update django_migrations set name = 'x' where app = 'django_pgbroker' and name = %s", [name]
            )
            missing = run_check("migrations", subject)
        finally:
            cursor.execute("delete from django_migrations where app = 'django_pgbroker' and name = '9999_new'")
            cursor.execute(
                "update django_migrations set name = %s where app = 'django_pgbroker' and name = 'x'", [name]
            )
    assert (missing.level, missing.figures["missing"]) == (Level.ALARM, [name])
    assert "manage.py migrate" in missing.remedy
    assert run_check("migrations", subject).level is Level.OK


def test_session_with_an_old_snapshot_is_reported_with_a_remedy(subject, other_gateway, monkeypatch):
    with other_gateway.transaction():
        other_gateway.connection.execute("select pg_current_xact_id(), 1 from pgbroker.job limit 1")
        pid = str(other_gateway.connection.info.backend_pid)
        young = run_check("old_snapshots", subject)
        monkeypatch.setattr(sessions, "_OPEN_WARNING_SECONDS", 0.0)
        old = run_check("old_snapshots", subject)
    (holder,) = [each for each in young.figures["holders"] if each["holder"] == pid]

    assert (holder["kind"], holder["who"], holder["state"]) == ("session", "pgbroker test rival", "idle in transaction")
    assert 0 <= holder["open_seconds"] < 60
    assert old.level is Level.WARNING
    assert "pg_terminate_backend(" in old.remedy


def test_lock_wait_names_the_waiting_and_blocking_sessions(subject, other_gateway, rows):
    with other_gateway.transaction(), ThreadPoolExecutor(1) as pool:
        other_gateway.connection.execute("lock table pgbroker.job in access exclusive mode")
        waiting = pool.submit(rows.one, "select count(*) from pgbroker.job")
        wait_until(lambda: run_check("lock_waits", subject).figures["waits"], "the reader waits")
        (wait,) = run_check("lock_waits", subject).figures["waits"]
        other_gateway.connection.execute("rollback")
        waiting.result(60)

    assert (wait["application"], wait["relation"]) == ("pgbroker test rows", "pgbroker.job")
    assert wait["blockers"] == [f"{other_gateway.connection.info.backend_pid} pgbroker test rival"]
    assert run_check("lock_waits", subject).level is Level.OK


def vacuum_dead_rows(rows):
    """Vacuum away the dead rows that earlier tests left."""
    found = rows.gateway.connection.execute(
        "select relid::regclass::text from pg_stat_all_tables where schemaname = 'pgbroker' and n_dead_tup > 0"
    )
    for (table,) in found.fetchall():
        rows.run(f"vacuum {table}")


def test_dead_rows_and_disabled_autovacuum_are_reported(subject, rows, monkeypatch):
    vacuum_dead_rows(rows)
    options = "autovacuum_vacuum_threshold = {}, autovacuum_vacuum_scale_factor = {}"
    rows.run(f"alter table pgbroker.job_payload set (autovacuum_enabled = false, {options.format(1001, 0)})")
    try:
        rows.run(
            "insert into pgbroker.job_payload (job_id, arguments) select n, '{}' from generate_series(1, 4000) as n"
        )
        rows.run("delete from pgbroker.job_payload")
        rows.run("select pg_stat_force_next_flush()")
        switched_off = run_check("dead_rows", subject)
        monkeypatch.setattr(tables, "_DEAD_WARNING", 3500)
        with rolled_back(subject) as raw:
            raw.execute("alter table pgbroker.job_payload reset (autovacuum_enabled)")
            many = run_check("dead_rows", subject)
    finally:
        rows.run(f"alter table pgbroker.job_payload set ({options.format(1000, 0.02)})")
        rows.run("alter table pgbroker.job_payload reset (autovacuum_enabled)")

    assert (switched_off.level, "job_payload" in switched_off.summary) == (Level.ALARM, True)
    assert (many.level, "job_payload" in many.summary) == (Level.WARNING, True)
    assert (many.figures["job_payload"]["dead"], many.figures["job_payload"]["autovacuum_from"]) == (4000, 1001)
    assert "VACUUM (ANALYZE) pgbroker.job_payload" in many.remedy


def test_partitions_that_run_out_are_a_warning_and_then_an_alarm(subject):
    levels = []
    with rolled_back(subject) as raw:
        for days in (0, 12, 300):
            raw.execute(
                sql.SQL(
                    "create or replace function pgbroker.clock() returns timestamptz language sql stable"
                    " as $$ select statement_timestamp() + {} * interval '1 day' $$"
                ).format(sql.Literal(days))
            )
            levels.append(run_check("partitions", subject).level)
    assert levels[0] is Level.OK
    assert levels[1] in (Level.WARNING, Level.ALARM)
    assert levels[2] is Level.ALARM


def test_partitions_past_retention_are_reported(subject):
    with rolled_back(subject) as raw:
        raw.execute(
            "create table pgbroker.execution_old partition of pgbroker.execution"
            " for values from ('2001-01-01') to ('2001-02-01')"
        )
        found = run_check("retention", subject)
        with override_settings(PGBROKER={"RETENTION_DAYS": None}):
            for_ever = run_check("retention", subject)

    assert (found.level, found.figures["overdue"]) == (Level.WARNING, ["execution_old"])
    assert for_ever.level is Level.OK


def test_missing_workers_stalled_maintenance_and_unknown_types_are_reported(subject, rows):
    queue = factories.QueueFactory(name="default")
    rows.run("update pgbroker.queue set sampled_at = now() - interval '1 hour', pending_count = 3")
    assert (run_check("workers", subject).level, run_check("maintenance", subject).level) == (Level.ALARM, Level.ALARM)

    factories.WorkerFactory(heartbeat_at=timezone.now())
    factories.JobFactory(job_type=factories.JobTypeFactory(name="old.type"), queue=queue)
    unknown = run_check("unknown_types", subject)

    assert run_check("workers", subject).level is Level.OK
    assert (unknown.level, dict(unknown.figures)) == (Level.WARNING, {"old.type": 1})


@pytest.mark.parametrize(("skew", "level"), [(0.5, Level.OK), (-3, Level.WARNING), (90, Level.ALARM)])
def test_worker_clock_skew_is_reported(subject, skew, level):
    factories.WorkerFactory(name="w", heartbeat_at=timezone.now(), clock_skew_seconds=skew)
    factories.WorkerFactory(heartbeat_at=timezone.now(), clock_skew_seconds=0.1)

    found = run_check("clocks", subject)

    assert (found.level, f"{skew:+.2f} s" in found.summary) == (level, True)


def test_synchronous_commit_off_is_a_warning(subject):
    subject.gateway.connection.execute("set synchronous_commit = off")
    figures = server.inspect_server(subject.gateway)
    found = server.evaluate_settings(figures._replace(autovacuum="on", fsync="on", full_page_writes="on"))

    assert (found.level, "synchronous_commit" in found.summary) == (Level.WARNING, True)
    assert run_check("server_settings", subject).figures["synchronous_commit"] == "off"


def test_connection_count_near_the_limit_is_an_alarm(subject, rows, other_gateway):
    name = subject.gateway.connection.info.dbname
    limit = sql.SQL("alter database {} connection limit {}")
    rows.gateway.connection.execute(limit.format(sql.Identifier(name), sql.Literal(3)))
    try:
        found = run_check("connections", subject)
    finally:
        rows.gateway.connection.execute(limit.format(sql.Identifier(name), sql.Literal(-1)))

    assert found.figures["allowed_here"] == 3
    assert found.figures["used_here"] >= found.figures["of_broker"] >= 3
    assert found.level is Level.ALARM
    assert mentions(found.summary, 3)
    assert run_check("connections", subject).figures["allowed_here"] is None


def test_replication_slot_is_listed(subject, rows):
    rows.run("select pg_create_physical_replication_slot('pgbroker_test_slot', true)")
    try:
        found = run_check("replication_slots", subject)
    finally:
        rows.run("select pg_drop_replication_slot('pgbroker_test_slot')")

    assert "pgbroker_test_slot" in {slot["name"] for slot in found.figures["slots"]}
    assert found.level is Level.OK


def test_wraparound_the_notify_queue_and_dangerous_settings_have_levels(subject):
    # The test server may trade durability for speed.
    real = server.inspect_server(subject.gateway)._replace(
        autovacuum="on", fsync="on", full_page_writes="on", synchronous_commit="on"
    )
    oldest = tables.inspect_tables(subject.gateway)[0]

    def levels(**changed):
        figures = real._replace(**changed)
        judged = (
            tables.evaluate_wraparound(figures, oldest),
            server.evaluate_notify_queue(figures),
            server.evaluate_settings(figures),
        )
        return [finding.level for finding in judged]

    assert levels() == [Level.OK, Level.OK, Level.OK]
    assert levels(transaction_age=400_000_000, notify_queue_usage=0.2) == [Level.WARNING, Level.WARNING, Level.OK]
    assert levels(multixact_age=1_200_000_000, notify_queue_usage=0.6) == [Level.ALARM, Level.ALARM, Level.OK]
    assert levels(fsync="off")[2] is Level.ALARM
    assert levels(is_standby=True)[2] is Level.ALARM


def test_unprivileged_role_reports_the_checks_it_cannot_run(subject, other_gateway, rows):
    rows.run("drop role if exists pgbroker_test_viewer")
    rows.run("create role pgbroker_test_viewer")
    try:
        rows.run("grant usage on schema pgbroker to pgbroker_test_viewer")
        rows.run("grant execute on function pgbroker.clock() to pgbroker_test_viewer")
        subject.gateway.connection.execute("set role pgbroker_test_viewer")
        with other_gateway.transaction():
            other_gateway.connection.execute("select pg_current_xact_id()")
            found = {topic: runner._run_check(run_check, subject) for topic, run_check in CHECKS.items()}
    finally:
        subject.gateway.connection.execute("reset role")
        rows.run("drop owned by pgbroker_test_viewer")
        rows.run("drop role pgbroker_test_viewer")

    incomplete = {topic for topic, finding in found.items() if finding.level is Level.INCOMPLETE}
    assert incomplete == {
        "claim_plan",
        "payload_size",
        "default_partitions",
        "deadlocks",
        "held_jobs",
        "interrupted_jobs",
        "stalled_jobs",
        "quarantine",
        "retention",
        "privileges",
        "versions",
    }
    assert "GRANT pg_read_all_stats" in found["privileges"].remedy
    assert "permission denied" in found["claim_plan"].summary
    holder = found["old_snapshots"].figures["holders"][0]
    assert (holder["open_seconds"], holder["transaction_age"] >= 0) == (None, True)


def test_overall_level_is_the_worst_finding_and_ignores_incomplete():
    def level_of(*levels):
        return Diagnosis({str(number): Finding(level, "") for number, level in enumerate(levels)}).level

    assert level_of(Level.OK, Level.INCOMPLETE) is Level.OK
    assert level_of(Level.INCOMPLETE, Level.WARNING) is Level.WARNING
    assert level_of(Level.ALARM, Level.WARNING, Level.OK) is Level.ALARM


def test_unknown_or_unmigrated_database_is_an_error(rows):
    with pytest.raises(CommandError, match=mentioning("replica", "DATABASES")) as error:
        doctor("--database", "replica")
    assert error.value.returncode == 3

    rows.run("alter schema pgbroker rename to elsewhere")
    try:
        with pytest.raises(CommandError, match=mentioning("manage.py migrate --database default")):
            doctor()
    finally:
        rows.run("alter schema elsewhere rename to pgbroker")


def test_documentation_lists_every_topic():
    page = (Path(__file__).parents[2] / "docs/reference/events.md").read_text(encoding="utf-8")
    table = page.partition("## Doctor checks")[2].partition("With `--json`")[0]
    assert re.findall(r"^\| `(\w+)` \|", table, re.MULTILINE) == list(CHECKS)


def test_the_help_explains_the_exit_status_and_the_json():
    text = Command().create_parser("manage.py", "pgbroker_doctor").format_help()
    assert re.search(r"\b0 \D+1 \D+2 \D+3 ", text)
    assert mentions(text, "findings", "topic", "level", "summary", "remedy", *Level)
