"""Test races on one schedule: concurrent schedulers, edits, deletes and locks."""

import threading
from datetime import timedelta

import pytest
from django.db import connection
from psycopg import errors

from django_pgbroker.domain.schedules.occurrence_states import Cause
from django_pgbroker.domain.schedules.planning import plan_schedule
from django_pgbroker.operations.schedules import scheduler
from django_pgbroker.operations.schedules.occurrences import create_plain, prepare_occurrence
from django_pgbroker.operations.schedules.scheduler import create_due_occurrences
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.schedules import occurrences as store
from tests.fixtures.schedules import JOB, NOON
from tests.maintenance.waiting import wait_until

MINUTE = timedelta(minutes=1)
ROUNDS = 15


@pytest.fixture
def due(schedules):
    """A schedule that runs every minute and has one occurrence due."""
    schedules.set_clock(NOON)
    return schedules.add(cron="* * * * *")


class EnqueueGateway(Gateway):
    """Adapts a plain connection for enqueueing, so that a test can enqueue on two connections."""

    fetch_guarded = Gateway.fetch
    all_or_nothing = in_one_savepoint = Gateway.transaction
    uses_savepoints = True

    def __init__(self, gateway):
        super().__init__(gateway.connection)


def make(gateway, held):
    """Store the due occurrences as a tick would, without taking its locks."""
    plan = plan_schedule(held)
    new = [prepare_occurrence("default", plan.schedule, plan.spec, planned) for planned in plan.occurrences]
    return create_plain(EnqueueGateway(gateway), new), plan


def add_names(rows):
    rows.queue("default")
    rows.job_type(JOB)


def test_concurrent_ticks_create_each_occurrence_once(schedules, due):
    """B026: two ticks start at the same time, in repeated rounds."""
    line = schedules.add("line", cron="* * * * *", overlap="queue_behind")
    group = schedules.add("group", cron="* * * * *", run_group={"jobs": {"a": {"job": JOB}}})
    for number in range(ROUNDS):
        schedules.set_clock(NOON + number * MINUTE)
        barrier = threading.Barrier(2)
        ticks = []

        def tick(barrier=barrier, ticks=ticks):
            try:
                barrier.wait(60)
                ticks.append(create_due_occurrences("default", 1000))
            finally:
                connection.close()

        threads = [threading.Thread(target=tick) for _ in range(2)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(60)
        assert len(ticks) == 2
        assert sum(each.made for each in ticks if each) == 3
        assert not [failed for each in ticks if each for failed in each.failed]
    expected = [NOON + number * MINUTE for number in range(ROUNDS)]
    assert [schedules.made(each) for each in (due, line, group)] == [expected] * 3
    assert schedules.rows.one("select count(*) from pgbroker.job") == 3 * ROUNDS
    assert schedules.state(due, "conflict_count") == 0


def test_locked_schedule_is_skipped_even_without_tick_lock(gateway, other_gateway, due):
    with gateway.transaction():
        assert [each.id for each in store.find_due_schedules(gateway, 10).plain] == [due]
        with other_gateway.transaction():
            assert store.find_due_schedules(other_gateway, 10) == ([], [])
            assert store.lock_schedules_if_due(other_gateway, [due]) == []
    assert len(store.lock_schedules_if_due(other_gateway, [due])) == 1


def test_concurrently_stored_occurrence_creates_one_job(gateway, other_gateway, schedules, due, rows):
    """The occurrence's unique key is the last safeguard: both connections have read the schedule without locking it."""
    add_names(rows)
    [held] = store.find_due_schedules(gateway, 10).plain
    answers = []

    def store_concurrently():
        answers.append(make(other_gateway, held)[0])

    thread = threading.Thread(target=store_concurrently)
    with gateway.transaction():
        made, _ = make(gateway, held)
        thread.start()
        wait_until(rows.has_lock_waiter, "the second insert waits for the first")
    thread.join(60)
    assert len(made) == 1
    assert answers == [[]]
    assert schedules.runs(due)[0].job_id == made[0].id
    assert [rows.one(f"select count(*) from pgbroker.{table}") for table in ("job", "job_payload", "job_name")] == [
        1
    ] * 3


@pytest.mark.parametrize("hold", ["find_due_schedules", "lock_schedules_if_due"])
def test_schedule_advanced_during_query_is_no_longer_due(  # noqa: PLR0917
    gateway, other_gateway, schedules, rows, gate, hold
):
    """The statement takes its snapshot before the other connection commits."""
    add_names(rows)
    schedule = schedules.add(at=NOON, since=NOON)
    with gate.held(gateway, lambda: getattr(store, hold)(gateway, 10 if hold[0] == "f" else [schedule])) as future:
        [held] = store.find_due_schedules(other_gateway, 10).plain
        _, plan = make(other_gateway, held)
        store.advance_schedules(other_gateway, [store.Advance(schedule, NOON, plan.next_run_at, NOON, 1, 0, 0, 0)])
    assert not any(future.result())


def test_run_started_during_query_is_seen_after_lock(gateway, other_gateway, schedules, rows, gate):
    """The next occurrence is due immediately, so live runs must be read after the lock is taken."""
    add_names(rows)
    start = schedules.now - MINUTE
    schedule = schedules.add(every=1, anchor=start, since=start, overlap="skip", grace=3600)
    with gate.held(gateway, lambda: store.lock_schedules_if_due(gateway, [schedule])) as future:
        [held] = store.find_due_schedules(other_gateway, 10).plain
        assert held.has_live_run is False
        plan = plan_schedule(held)
        [first] = [planned for planned in plan.occurrences if planned.creates_run]
        made = create_plain(EnqueueGateway(other_gateway), [prepare_occurrence("default", held, plan.spec, first)])
        assert made[0]
        made_at, following = first.scheduled_for, first.scheduled_for + timedelta(seconds=1)
        store.advance_schedules(other_gateway, [store.Advance(schedule, made_at, following, made_at, 1, 0, 0, 0)])
    [held] = future.result()
    assert held.counts_from == made_at
    assert held.has_live_run is True


def test_schedule_being_edited_is_skipped_and_edit_applies_after_commit(other_gateway, schedules, due):
    other = schedules.add("other", cron="* * * * *")
    with other_gateway.transaction():
        other_gateway.connection.execute(
            "update pgbroker.schedule set next_run_at = %s, wake_at = %s,"
            ' definition = definition || \'{"cron": "5 * * * *"}\' where id = %s',
            [NOON + 5 * MINUTE, NOON + 5 * MINUTE, due],
        )
        tick = schedules.tick()
        assert (tick.made, tick.failed) == (1, [])
    assert schedules.tick().made == 0
    schedules.set_clock(NOON + 5 * MINUTE)
    schedules.tick()
    assert schedules.made(due) == [NOON + 5 * MINUTE]
    assert len(schedules.made(other)) > 1


def test_rolled_back_edit_leaves_occurrence_for_next_tick(other_gateway, schedules, due):
    with other_gateway.connection.transaction(force_rollback=True):
        other_gateway.connection.execute(
            "update pgbroker.schedule set wake_at = null, next_run_at = null where id = %s", [due]
        )
        assert schedules.tick().made == 0
    assert schedules.tick().made == 1
    assert schedules.made(due) == [NOON]


def test_schedule_being_deleted_is_skipped_and_creates_no_runs(other_gateway, schedules, due):
    with other_gateway.transaction():
        other_gateway.connection.execute("delete from pgbroker.schedule where id = %s", [due])
        assert schedules.tick().made == 0
    assert schedules.tick().made == 0
    assert schedules.runs(due) == []


def test_schedule_deleted_between_tick_transactions_is_ignored(other_gateway, schedules, due):
    """Run groups are created in a separate transaction, after plain jobs."""
    group = schedules.add("group", cron="* * * * *", run_group={"jobs": {"a": {"job": JOB}}})

    seen = []

    def delete(execute, sql, params, many, context):
        if "skip locked" in sql and "where schedule.id = item.id" in sql:
            other_gateway.connection.execute("delete from pgbroker.schedule where id = %s", [group])
            seen.append(sql)
        return execute(sql, params, many, context)

    with connection.execute_wrapper(delete):
        tick = schedules.tick()
    assert seen
    assert (tick.made, tick.failed) == (1, [])


def test_edit_waits_for_tick_and_sees_advanced_schedule(gateway, other_gateway, schedules, due, rows):
    add_names(rows)
    with gateway.transaction():
        [held] = store.find_due_schedules(gateway, 10).plain
        other_gateway.connection.execute("set lock_timeout = '100ms'")
        with pytest.raises(errors.LockNotAvailable):
            other_gateway.connection.execute("update pgbroker.schedule set is_enabled = false where id = %s", [due])
        _, plan = make(gateway, held)
        store.advance_schedules(gateway, [store.Advance(due, NOON, plan.next_run_at, NOON, 1, 0, 0, 0)])
    other_gateway.connection.execute("update pgbroker.schedule set is_enabled = false where id = %s", [due])
    assert schedules.state(due, "is_enabled", "next_run_at", "made_count") == (False, NOON + MINUTE, 1)


def test_failure_is_not_recorded_for_schedule_advanced_elsewhere(other_gateway, schedules, due):
    store.advance_schedules(other_gateway, [store.Advance(due, NOON, NOON + MINUTE, NOON, 1, 0, 0, 0)])
    assert store.fail_schedules(CallerGateway("default"), [(due, "too late")]) == {}
    assert schedules.state(due, "failures", "wake_at") == (0, NOON + MINUTE)


def test_tick_succeeds_when_queue_is_created_concurrently(other_gateway, schedules, due, monkeypatch):
    monkeypatch.setattr(scheduler, "LOCK_TIMEOUT_MILLISECONDS", 60_000)
    with other_gateway.transaction():
        other_gateway.connection.execute("insert into pgbroker.queue (name) values ('default') on conflict do nothing")
        other_gateway.connection.execute("select 1")
        tick_thread = []

        def tick():
            try:
                tick_thread.append(create_due_occurrences("default", 10))
            finally:
                connection.close()

        thread = threading.Thread(target=tick)
        thread.start()
        wait_until(schedules.rows.has_lock_waiter, "the tick waits for the new queue")
    thread.join(60)
    assert [each.made for each in tick_thread] == [1]
    assert [run.cause for run in schedules.runs(due)] == [Cause.DUE]
