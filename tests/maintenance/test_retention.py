"""Test that retention drops old history partitions without blocking workers."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from io import StringIO

import psycopg
import pytest
from django.core.management import CommandError, call_command
from django.test import override_settings

from django_pgbroker.maintenance.registry import ALL_TASKS, REAPER_TASKS
from django_pgbroker.maintenance.retention import PartitionPruner
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.tables import Partitioner
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.partitions import list_partitions
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning, mentions, numbers_in
from tests.store.jobs import JobRows, completed

PARENTS = ("archived_job_finished", "execution")
INSERT_EXECUTION = """
insert into pgbroker.execution
    (job_id, lease_token, tenant_id, queue_id, job_type_id, leased_at, finished_at, attempt, outcome)
select n, n, 1, 1, 1, at, at, 1, 1 from generate_series(1, %s) as n, (select now() - %s * interval '1 day' as at) as age
"""
INSERT_ARCHIVED = """
insert into pgbroker.archived_job (
    id, tenant_id, queue_id, job_type_id, created_at, available_at, finished_at, state, priority, attempt,
    max_attempts, deaths, interruptions, version, arguments
)
select n, 1, 1, 1, at, at, at, %s, 0, 1, 3, 0, 0, 1, '{}'
from generate_series(1, %s) as n, (select now() - %s * interval '1 day' as at) as age
"""


@pytest.fixture
def make_past_partition(rows):
    """Yield a function that creates a past partition. Remaining ones are dropped at teardown."""
    made = []

    def make(parent, name, first_day, last_day):
        """Create a partition from ``first_day`` days ago to ``last_day`` days ago."""
        made.append(name)
        bounds = [
            rows.one("select (date_trunc('day', now(), 'UTC') - %s * interval '24 hours')::text", day)
            for day in (first_day, last_day)
        ]
        rows.run(
            f"create table pgbroker.{name} partition of pgbroker.{parent}"
            f" for values from ('{bounds[0]}') to ('{bounds[1]}')"
        )
        return name

    yield make
    for name in made:
        rows.run(f"drop table if exists pgbroker.{name} cascade")


def exists(rows, name):
    return rows.one("select to_regclass(%s) is not null", f"pgbroker.{name}")


def test_only_partitions_past_retention_are_dropped(gateway, rows, make_past_partition):
    old = [make_past_partition(parent, f"{parent}_old", 120, 92) for parent in PARENTS]
    young = [make_past_partition(parent, f"{parent}_young", 90, 85) for parent in PARENTS]
    rows.run(INSERT_EXECUTION, 5, 100)
    rows.run(INSERT_EXECUTION, 3, 86)
    rows.run(INSERT_ARCHIVED, 10, 5, 100)

    tick_result = PartitionPruner().tick(gateway, batch=10)

    assert (tick_result.moved, tick_result.has_more) == (2, False)
    assert [exists(rows, name) for name in old + young] == [False, False, True, True]
    assert rows.one("select count(*) from pgbroker.execution") == 3
    assert rows.one("select count(*) from pgbroker.archived_job") == 0
    assert PartitionPruner().tick(gateway, batch=10).moved == 0


def test_ancient_partitions_are_dropped_and_open_ended_future_one_is_kept(gateway, rows, make_past_partition):
    make_past_partition("execution", "execution_ancient", 400_000, 300_000)
    rows.run("create table pgbroker.execution_beginning partition of pgbroker.execution"
             " for values from (minvalue) to ('0900-01-01 BC')")  # fmt: skip
    rows.run("create table pgbroker.execution_end partition of pgbroker.execution"
             " for values from ('9999-01-01') to (maxvalue)")  # fmt: skip
    try:
        assert PartitionPruner().tick(gateway, batch=10).moved == 2
        assert not exists(rows, "execution_ancient")
        assert not exists(rows, "execution_beginning")
        assert exists(rows, "execution_end")
    finally:
        rows.run("drop table if exists pgbroker.execution_beginning, pgbroker.execution_end")


def test_dead_letters_are_never_deleted_by_age(gateway, rows):
    rows.run(INSERT_ARCHIVED, 13, 3, 4000)

    with override_settings(PGBROKER={"RETENTION_DAYS": 1}):
        PartitionPruner().tick(gateway, batch=10)

    assert rows.one("select count(*) from pgbroker.archived_job_dead") == 3


def test_nothing_is_deleted_without_retention_limit(gateway, rows, make_past_partition):
    make_past_partition("execution", "execution_old", 4000, 3900)
    rows.run(INSERT_EXECUTION, 3, 5000)

    with override_settings(PGBROKER={"RETENTION_DAYS": None}):
        assert PartitionPruner().tick(gateway, batch=10).moved == 0

    assert exists(rows, "execution_old")
    assert rows.one("select count(*) from pgbroker.execution_default") == 3


def test_old_rows_in_default_partition_are_deleted_in_batches(gateway, rows):
    rows.run(INSERT_EXECUTION, 5, 91)
    rows.run(INSERT_EXECUTION, 2, 60)
    rows.run(INSERT_ARCHIVED, 12, 2, 91)

    tick_result = [PartitionPruner().tick(gateway, batch=3) for _ in range(2)]

    assert [(each.moved, each.has_more) for each in tick_result] == [(3, True), (2, False)]
    assert rows.one("select count(*) from pgbroker.execution_default") == 2
    assert rows.one("select count(*) from pgbroker.archived_job_finished_default") == 0


def test_tick_drops_limited_number_of_partitions(gateway, rows, make_past_partition):
    for day in range(10):
        make_past_partition("execution", f"execution_day{day}", 200 - day, 199 - day)

    tick_result = [PartitionPruner().tick(gateway, batch=10) for _ in range(2)]

    assert [(each.moved, each.has_more) for each in tick_result] == [(8, True), (2, False)]


def test_reader_delays_retention_without_blocking_acknowledge_for_long(
    gateway, other_gateway, rows, make_past_partition
):
    """DETACH waits for the reader and the acknowledgement waits for DETACH, but only until the lock timeout."""
    make_past_partition("execution", "execution_old", 120, 92)
    job_rows = JobRows(rows)
    claim = job_rows.claim_one(rows.gateway)
    with other_gateway.transaction(), ThreadPoolExecutor(1) as pool:
        other_gateway.connection.execute("select count(*) from pgbroker.execution")
        # Without a lock timeout of its own, retention would now block the acknowledge until that fails.
        gateway.connection.execute("set lock_timeout = 0")
        backend = gateway.connection.info.backend_pid
        future = pool.submit(PartitionPruner().tick, gateway, 10)
        waits = "select count(*) from pg_locks where pid = %s and not granted and mode = 'AccessExclusiveLock'"
        wait_until(lambda: future.done() or rows.one(waits, backend), "the DETACH waits for the reader")
        report = acknowledge_jobs(rows.gateway, [completed(claim)])
        with pytest.raises(psycopg.errors.LockNotAvailable):
            future.result(60)
    assert (set(report.busy | report.stale), len(job_rows.executions(claim.id))) == (set(), 1)
    assert exists(rows, "execution_old")
    assert PartitionPruner().tick(gateway, batch=10).moved == 1
    assert len(job_rows.executions(claim.id)) == 1


def test_locked_partition_fails_fast_without_locking_parent(gateway, other_gateway, rows, make_past_partition):
    """If something like vacuum has locked the partition, retention gives up before it locks the parent table."""
    make_past_partition("execution", "execution_old", 120, 92)
    with other_gateway.transaction():
        other_gateway.connection.execute("lock table pgbroker.execution_old in share update exclusive mode")
        with rows.gateway.transaction():
            rows.run(INSERT_EXECUTION, 1, 0)
            # Waiting for the parent would time out after 200 ms. NOWAIT on the partition fails first.
            with pytest.raises(psycopg.errors.LockNotAvailable, match="execution_old"):
                PartitionPruner().tick(gateway, batch=10)
    assert PartitionPruner().tick(gateway, batch=10).moved == 1


def test_concurrent_acknowledgements_lose_nothing_while_partitions_drop(
    gateway, rows, other_gateway, make_past_partition
):
    for day in range(4):
        for parent in PARENTS:
            make_past_partition(parent, f"{parent}_day{day}", 200 - day, 199 - day)
    job_rows = JobRows(rows)
    job_rows.fill(3000)
    finished = threading.Event()

    def work():
        done = 0
        while (not finished.is_set() or not done) and (claims := job_rows.claim(other_gateway, 5)):
            report = acknowledge_jobs(other_gateway, [completed(claim) for claim in claims])
            assert not report.busy
            assert not report.stale
            done += len(claims)
        return done

    with ThreadPoolExecutor(1) as pool:
        worker = pool.submit(work)
        try:
            moved = 0
            for _ in range(20):
                with suppress(psycopg.errors.LockNotAvailable):
                    moved += PartitionPruner().tick(gateway, batch=10).moved
                if not any("_day" in each.name for each in list_partitions(gateway)):
                    break
        finally:
            finished.set()
        done = worker.result(30)

    assert moved <= 8
    assert not [each for each in list_partitions(gateway) if "_day" in each.name]
    assert rows.one("select count(*) from pgbroker.execution") == done
    assert rows.one("select count(*) from pgbroker.archived_job") == done
    assert rows.one("select count(*) from pgbroker.job") == 3000 - done


def test_two_processes_drop_each_partition_once(gateway, other_gateway, rows, make_past_partition):
    for day in range(6):
        make_past_partition("execution", f"execution_day{day}", 200 - day, 199 - day)
    with ThreadPoolExecutor(2) as pool:
        ticks = [pool.submit(PartitionPruner().tick, each, 10) for each in (gateway, other_gateway)]
        moved = []
        for tick in ticks:
            try:
                moved.append(tick.result(60).moved)
            except psycopg.errors.LockNotAvailable:
                moved.append(0)

    moved.append(PartitionPruner().tick(gateway, batch=10).moved)
    assert not [each for each in list_partitions(gateway) if each.name.startswith("execution_day")]
    assert sum(moved) <= 6


def test_undroppable_partition_does_not_block_others(gateway, rows, make_past_partition):
    make_past_partition("execution", "execution_viewed", 130, 120)
    make_past_partition("execution", "execution_old", 120, 110)
    rows.run("create view pgbroker.my_report as select * from pgbroker.execution_viewed")

    with pytest.raises(psycopg.errors.DependentObjectsStillExist, match="my_report"):
        PartitionPruner().tick(gateway, batch=10)

    assert not exists(rows, "execution_old")
    assert "execution_viewed" in {each.name for each in list_partitions(gateway)}, "attached as before"


def test_retention_runs_in_workers_and_reaper():
    assert PartitionPruner in ALL_TASKS
    assert PartitionPruner in REAPER_TASKS


def test_history_stays_bounded_over_a_simulated_year(gateway, rows):
    """Run the tasks as workers do, while the database clock advances four weeks at a time."""
    original = rows.one("select pg_get_functiondef('pgbroker.clock()'::regprocedure)")
    counts = []
    try:
        for week in range(0, 53, 4):
            rows.run(
                "create or replace function pgbroker.clock() returns timestamptz language sql stable parallel safe"
                f" as $$ select statement_timestamp() + interval '{week} weeks' $$"
            )
            MaintenanceRunner("default", [Partitioner, PartitionPruner], threading.Event()).run_once()
            rows.run(INSERT_EXECUTION, 10, -7 * week)
            counts.append((len(list_partitions(gateway)), rows.one("select count(*) from pgbroker.execution")))
        # No rows are left in the default partition, even with a month between runs.
        assert rows.one("select count(*) from pgbroker.execution_default") == 0
    finally:
        rows.run(original)
        for each in list_partitions(gateway):
            if not each.is_default:
                rows.run(f"drop table pgbroker.{each.name}")
        Partitioner().tick(gateway, batch=10)

    assert max(partitions for partitions, _ in counts) <= 40
    assert max(executions for _, executions in counts) <= 50
    assert counts[-1] == counts[-2], "the size is stable"


def retention(*arguments):
    output = StringIO()
    call_command("pgbroker_retention", *arguments, stdout=output)
    return output.getvalue()


def test_dry_run_lists_partitions_and_changes_nothing(rows, make_past_partition):
    make_past_partition("execution", "execution_old", 120, 92)
    rows.run(INSERT_EXECUTION, 7, 100)
    rows.run("analyze pgbroker.execution_old")
    rows.run(INSERT_ARCHIVED, 10, 2, 100)

    found = json.loads(retention("--dry-run", "--json"))
    text = retention("--dry-run")

    (partition,) = found["partitions"]
    assert (partition["name"], partition["rows"]) == ("execution_old", 7)
    assert partition["bytes"] == rows.one("select pg_total_relation_size('pgbroker.execution_old')")
    assert (found["retention_days"], found["is_dry_run"], found["default_rows"]) == (90, True, 2)
    assert "execution_old" in text
    assert {1, 7, 2} <= set(numbers_in(text))
    assert exists(rows, "execution_old")
    assert json.loads(retention("--dry-run", "--json", "--days", "400"))["partitions"] == []


def test_command_drops_and_reports_old_partitions(rows, make_past_partition):
    make_past_partition("execution", "execution_old", 120, 92)
    rows.run(INSERT_ARCHIVED, 10, 2, 100)

    found = json.loads(retention("--json"))

    assert [each["name"] for each in found["partitions"]] == ["execution_old"]
    assert (found["default_rows"], found["left"], found["is_dry_run"]) == (2, [], False)
    assert not exists(rows, "execution_old")
    again = retention()
    assert mentions(again, 90)
    assert "execution_old" not in again


def test_command_suggests_doctor_when_history_is_locked(rows, other_gateway, make_past_partition):
    make_past_partition("execution", "execution_old", 120, 92)
    with other_gateway.transaction():
        other_gateway.connection.execute("select count(*) from pgbroker.execution")
        with pytest.raises(CommandError, match=mentioning("pgbroker_doctor")):
            retention()
    assert exists(rows, "execution_old")


def test_days_option_requires_dry_run():
    with pytest.raises(CommandError, match="--dry-run"):
        retention("--days", "5")


def test_command_reports_unlimited_retention(broker_database):
    with override_settings(PGBROKER={"RETENTION_DAYS": None}):
        assert "RETENTION_DAYS" in retention()
