"""Test the query plans of schedule statements with 10,000 schedules and a long history."""

from datetime import UTC, datetime

import pytest

from django_pgbroker.models import ScheduleRun
from django_pgbroker.operations.schedules.history import MAX_HEATMAP_RUNS
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.statement import statement
from tests.fixtures.statistics import STATISTICS, analyse_broker_tables, reset_statistics
from tests.maintenance.rows import Rows
from tests.store.plan_environment import BULK_LOAD, PLAIN
from tests.store.plans import explain

pytestmark = [pytest.mark.drill, pytest.mark.usefixtures("without_autovacuum")]

SCHEDULES = 10_000
RUNS_EACH = 20
DUE = 100

TABLES = ("schedule", "schedule_run", "job", "run_group", "tenant", "queue", "job_type")

IDS = "{" + ",".join(str(number) for number in range(1, DUE + 1)) + "}"


def each(value):
    return "{" + ",".join([value] * DUE) + "}"


NEW = {
    "schedule_ids": IDS, "scheduled_for": each('"2026-11-30T12:00:00+00:00"'), "causes": each("0"),
    "details": each("NULL"),
}  # fmt: skip
AT = each('"2026-11-30T12:00:00+00:00"')

#: Tuples of statement name, parameters, maximum schedule rows read, maximum history rows read, and the indexes in the
#: statement's header that the plan doesn't have to use.
STATEMENTS = [
    ("has_due_schedules", {"since": None}, 1, 0, set()),
    ("has_overdue_schedules", {"cutoff": "2000-01-01T00:00:00+00:00"}, 2 * DUE, 0, set()),
    ("find_due_schedules", {"batch": DUE}, 2 * DUE, 0, set()),
    ("lock_schedules_if_due", {"ids": IDS}, 2 * DUE, 0, set()),
    (
        "try_lock_declared_schedules",
        {"owner": "code", "tenants": each("default"), "names": "{" + ",".join(f"s{n}" for n in range(DUE)) + "}"},
        SCHEDULES + 2 * DUE, 0, set(),
    ),
    ("find_live_schedules", {"ids": IDS}, 0, 20 * DUE, set()),
    ("track_live_runs", {"schedule_id": 7}, 0, 40, set()),
    ("find_occurrences", {"schedule_id": 7, "instants": '{"2026-11-30T11:58Z","2026-11-30T11:59Z"}'}, 0, 2, set()),
    ("find_last_runs", {"ids": IDS}, 0, DUE, set()),
    ("record_occurrences", {**NEW, "states": each("1")}, 0, 0, {"schedule_run_occurrence_key"}),
    (
        "link_occurrences",
        {"schedule_ids": IDS, "scheduled_for": AT, "job_ids": IDS, "group_ids": each("NULL")},
        0, 0, {"schedule_run_occurrence_key"},
    ),
    (
        "advance_schedules",
        {
            "ids": IDS, "counts_from": AT, "next_run_at": AT, "last_run_at": AT, "made": each("1"), "missed": each("0"),
            "skipped": each("0"), "conflicts": each("0"),
        },
        4 * DUE, 0, set(),
    ),
    ("fail_schedules", {"ids": IDS, "reasons": each('"gone"')}, 4 * DUE, 0, {"schedule_pkey", "schedule_due"}),
]  # fmt: skip


def fill(rows: Rows) -> None:
    """Create schedules, 100 of them due, with every other run skipped, and add jobs and run groups."""
    rows.queue()
    job_type = rows.job_type()
    rows.run(
        "insert into pgbroker.schedule (tenant_id, name, definition, counts_from, next_run_at, wake_at)"
        " select (select min(id) from pgbroker.tenant), 's' || n,"
        """  '{"job": "a", "tz": "UTC", "cron": "* * * * *", "overlap": "skip", "misfire": "run_once"}',"""
        "  at, at, at from generate_series(1, %s) as n"
        " cross join lateral (select now() + (n - %s) * interval '1 minute' as at) as due",
        SCHEDULES, DUE,
    )  # fmt: skip
    rows.run(
        "insert into pgbroker.schedule_run (schedule_id, scheduled_for, state, job_id, run_group_id)"
        " select s, timestamptz '2026-11-30 12:00+00' - n * interval '1 minute', 2 * (n %% 2),"
        "  case when n %% 2 = 0 and s %% 2 = 0 then s * 100 + n end,"
        "  case when n %% 2 = 0 and s %% 2 = 1 then s * 100 + n end"
        " from generate_series(1, %s) as n cross join generate_series(1, %s) as s",
        RUNS_EACH, SCHEDULES,
    )  # fmt: skip
    rows.run(
        "insert into pgbroker.job (tenant_id, queue_id, job_type_id, state, created_at, available_at, claim_order,"
        " expires_at) select 1, 1, %s, 0, now(), now(), now(), 'infinity' from generate_series(1, 20000)",
        job_type,
    )
    rows.run(
        "insert into pgbroker.run_group (tenant_id, name) select (select min(id) from pgbroker.tenant), 'g' || n"
        " from generate_series(1, 20000) as n"
    )


def analysed_while_empty(rows):
    analyse_broker_tables()
    fill(rows)


def full(statistics):
    def fill_first(rows):
        fill(rows)
        STATISTICS[statistics]()

    return fill_first


STATES = {"analysed while empty": analysed_while_empty, **{name: full(name) for name in STATISTICS}}


@pytest.fixture(params=STATES)
def filled(broker_database, request):
    opened = open_gateway("default", "test rows", **PLAIN, **BULK_LOAD)
    rows = Rows(opened)
    for table in TABLES[:4]:
        rows.run(f"truncate pgbroker.{table}")
    rows.run("alter sequence pgbroker.schedule_id_seq restart")
    STATES[request.param](rows)
    yield rows, request.param
    for table in TABLES[:4]:
        rows.run(f"truncate pgbroker.{table}")
    reset_statistics()
    opened.connection.close()


@pytest.fixture
def caller(broker_database):
    """A connection that plans like Django's, without the internal planner settings."""
    opened = open_gateway("default", "test plain", **PLAIN, enable_hashjoin="on", enable_mergejoin="on")
    yield opened
    opened.connection.close()


@pytest.mark.parametrize("mode", ["force_custom_plan", "force_generic_plan"])
def test_schedule_statements_use_their_indexes_and_read_few_rows(filled, caller, gateway, mode):
    _, state = filled
    # If the planner thinks the table is empty, it scans it once instead of doing an index lookup for each ID.
    passes = 2 * SCHEDULES if state == "drained" else 0
    faults = []
    for name, params, schedules, runs, unseen in STATEMENTS:
        # The two checks run on an internal connection. The other statements run on Django's.
        session = gateway if name in {"has_due_schedules", "has_overdue_schedules"} else caller
        session.connection.execute(f"set plan_cache_mode = {mode}")
        plan = explain(session, name, params)
        wanted = {index.strip() for index in statement(name).header["index"].split(",")} - unseen
        read = {table: plan.rows.get(table, 0) for table in ("schedule", "schedule_run", "job", "run_group")}
        bounds = {"schedule": schedules + passes, "schedule_run": runs, "job": 2000, "run_group": 2000}
        if not wanted <= plan.indexes:
            faults.append(f"{name} uses {plan.indexes}, and its header says {wanted}")
        faults += [f"{name} reads {read[table]} of {table}" for table in read if read[table] > bounds[table]]
    assert not faults, "\n".join(faults)


def test_live_run_lookup_does_not_scan_skipped_occurrences(filled, caller):
    """One run has been going for a long time, and every occurrence since has been skipped."""
    rows, _ = filled
    rows.run(
        "insert into pgbroker.schedule_run (schedule_id, scheduled_for, state)"
        " select 7, timestamptz '2026-12-01 00:00+00' + n * interval '1 minute', 2 from generate_series(1, 50000) as n"
    )
    for name, params in (("track_live_runs", {"schedule_id": 7}), ("find_live_schedules", {"ids": "{7}"})):
        assert explain(caller, name, params).rows["schedule_run"] <= 40


def test_recent_history_queries_use_occurrence_index(filled):
    """Check the occurrence list and the daily summary of a schedule that has run every minute for a month."""
    rows, _ = filled
    rows.run(
        "insert into pgbroker.schedule_run (schedule_id, scheduled_for)"
        " select 7, timestamptz '2026-12-01 00:00+00' + n * interval '1 minute' from generate_series(1, 43200) as n"
    )
    rows.run("analyze pgbroker.schedule_run")
    since = datetime(2026, 12, 1, tzinfo=UTC)
    latest_first = ScheduleRun.objects.filter(schedule_id=7).order_by("-scheduled_for")

    page = latest_first[:21].explain(analyze=True)
    strip = latest_first.filter(scheduled_for__gte=since)[: MAX_HEATMAP_RUNS + 1].explain(analyze=True)

    assert "Index Scan Backward using schedule_run_occurrence_key" in page
    assert "Sort" not in page
    assert "schedule_run_occurrence_key" in strip
    assert "Seq Scan" not in strip
