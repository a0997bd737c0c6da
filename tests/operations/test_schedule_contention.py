"""A backlog or a locked key, name or row in one schedule delays the others by at most one short timeout.

A "plain" schedule creates independent jobs. A "linked" schedule creates a run group, or has an overlap policy that
links an occurrence to the previous one.
"""

import itertools
from contextlib import contextmanager
from datetime import timedelta
from types import SimpleNamespace

import pytest
from django.db import DatabaseError, connection

from django_pgbroker.domain.schedules.occurrence_header import name_occurrence
from django_pgbroker.domain.schedules.spec import Overlap
from django_pgbroker.operations.schedules import scheduler
from django_pgbroker.operations.schedules.scheduler import LOCK_TIMEOUT_MILLISECONDS
from django_pgbroker.store.errors import is_lock_timeout
from tests.fixtures.schedules import JOB, NOON
from tests.operations.test_overlaps import TEMPLATE

pytestmark = pytest.mark.slow

MINUTE = timedelta(minutes=1)
NUMBERS = itertools.count()
BACKOFF = timedelta(seconds=5)

LINKED = [{"run_group": TEMPLATE}, {"overlap": "queue_behind"}, {"overlap": "cancel_previous"}]

#: The upper bound on the total time that one tick waits for locks.
TOO_LONG_MILLISECONDS = 2_000


@pytest.fixture(autouse=True)
def noon(schedules, rows):
    """Freeze the clock, and create the queue and job type rows."""
    schedules.set_clock(NOON)
    rows.queue("default")
    rows.job_type(JOB)


def add(schedules, count, since=NOON, **options):
    return [schedules.add(f"s{next(NUMBERS)}", since=since, cron="* * * * *", **options) for _ in range(count)]


@contextmanager
def holding_keys(other_gateway, ids):
    """Insert the job keys of these schedules in a transaction that is rolled back after the block."""
    with other_gateway.connection.transaction(force_rollback=True):
        for schedule_id in ids:
            other_gateway.connection.execute(
                "insert into pgbroker.job_name (tenant_id, name, job_id)"
                " select tenant_id, %s, 9 from pgbroker.schedule where id = %s",
                [name_occurrence(schedule_id, NOON), schedule_id],
            )
        yield


@contextmanager
def locking(other_gateway, ids):
    """Lock these schedules for the duration of the block."""
    with other_gateway.connection.transaction(force_rollback=True):
        other_gateway.connection.execute("select from pgbroker.schedule where id = any (%s) for update", [ids])
        yield


def tick_with_bounded_wait(schedules, **more):
    """Run a tick and check its total lock wait. Sum the timeouts, because elapsed time would include the work."""
    limits, waits = [], []

    def record_timeouts(execute, sql, params, many, context):
        if "lock_timeout = " in sql:
            limits.append(int(sql.rpartition("= ")[2]))
        try:
            return execute(sql, params, many, context)
        except DatabaseError as error:
            if is_lock_timeout(error):
                waits.append(limits[-1])
            raise

    with connection.execute_wrapper(record_timeouts):
        tick = schedules.tick(**more)
    assert sum(waits) < TOO_LONG_MILLISECONDS
    return tick


# Backlogs


@pytest.mark.parametrize("linked", LINKED)
def test_backlog_of_linked_schedules_does_not_delay_plain_schedule(schedules, linked):
    late = add(schedules, 5, since=NOON - MINUTE, **linked)
    [plain] = add(schedules, 1)

    tick = schedules.tick(batch=3)

    assert schedules.made(plain) == [NOON]
    assert [bool(schedules.made(each)) for each in late] == [True, True, True, False, False]
    assert tick.has_more


@pytest.mark.parametrize("linked", LINKED)
def test_backlog_of_plain_schedules_does_not_delay_linked_schedule(schedules, linked):
    late = add(schedules, 5, since=NOON - MINUTE)
    [last] = add(schedules, 1, **linked)

    tick = schedules.tick(batch=3)

    assert schedules.made(last) == [NOON]
    assert [bool(schedules.made(each)) for each in late] == [True, True, True, False, False]
    assert tick.has_more


def test_backlog_of_plain_occurrences_does_not_delay_linked_schedule(schedules):
    """There are more occurrences than one transaction can create."""
    add(schedules, 14, since=NOON - 79 * MINUTE, grace=86400)
    [last] = add(schedules, 1, **LINKED[0])

    tick = schedules.tick()

    assert (tick.made, tick.has_more) == (13 * 80 + 1, True)
    assert schedules.made(last) == [NOON]


@pytest.mark.parametrize("overlap", [each.value for each in Overlap])
@pytest.mark.parametrize("group", [{}, {"run_group": TEMPLATE}])
def test_sql_and_scheduler_agree_on_which_schedules_are_plain(schedules, overlap, group):
    """A schedule counts against the batch size of its own kind only."""
    is_plain = not group and overlap in {"allow", "skip"}
    add(schedules, 2, overlap=overlap, **group)
    [other] = add(schedules, 1, **(LINKED[0] if is_plain else {}))

    assert schedules.tick(batch=1).made == 2
    assert schedules.made(other) == [NOON]


def test_locked_schedules_do_not_count_against_batch_size(schedules, other_gateway):
    plain, linked = add(schedules, 4), add(schedules, 4, **LINKED[1])

    with locking(other_gateway, [*plain[:2], *linked[:2]]):
        tick = tick_with_bounded_wait(schedules, batch=2)

    assert (tick.made, tick.failed) == (4, [])
    assert [bool(schedules.made(each)) for each in (*plain, *linked)] == [False, False, True, True] * 2


# Keys and names


@pytest.mark.parametrize("linked", [{}, *LINKED[1:]])
def test_key_held_by_open_transaction_delays_only_its_own_schedule(schedules, other_gateway, linked):
    before, group_schedules = add(schedules, 50), add(schedules, 3, **LINKED[0])
    [held] = add(schedules, 1, **linked)
    plain = before + add(schedules, 50)

    with holding_keys(other_gateway, [held]):
        tick = tick_with_bounded_wait(schedules)

    assert [each.id for each in tick.failed] == [held]
    assert "lock timeout" in tick.failed[0].reason
    assert (tick.made, tick.has_more) == (103, False)
    assert all(schedules.made(each) == [NOON] for each in (*plain, *group_schedules))
    assert schedules.tick().made == 0
    schedules.set_clock(NOON + BACKOFF)
    assert schedules.tick().made == 1
    assert schedules.made(held) == [NOON]


def test_tick_uses_long_lock_timeout_only_once(schedules, other_gateway):
    """The long timeout applies to the first batch. After the first failure, the tick uses the short timeout."""
    held = [*add(schedules, 2), *add(schedules, 2, **LINKED[1])]
    limits = []

    def record_timeouts(execute, sql, params, many, context):
        if "lock_timeout = " in sql:
            limits.append(int(sql.rpartition("= ")[2]))
        return execute(sql, params, many, context)

    with holding_keys(other_gateway, held), connection.execute_wrapper(record_timeouts):
        tick = schedules.tick()

    assert sorted(each.id for each in tick.failed) == held
    assert limits[0] == LOCK_TIMEOUT_MILLISECONDS
    assert max(limits[1:]) * 10 < LOCK_TIMEOUT_MILLISECONDS


def test_healthy_schedules_eventually_run_despite_many_held_keys(schedules, other_gateway, monkeypatch):
    """The fake clock uses up a tick's time budget after twenty transactions."""
    clock = itertools.count(step=scheduler.BATCHES_SECONDS / 20)
    monkeypatch.setattr(scheduler, "time", SimpleNamespace(monotonic=lambda: next(clock)))
    every = add(schedules, 60)
    held = every[::3]

    with holding_keys(other_gateway, held):
        ticks = [schedules.tick()]
        while ticks[-1].has_more:
            ticks.append(schedules.tick())

    assert sorted(each.id for tick in ticks for each in tick.failed) == held
    assert len(ticks) > 1
    assert all(tick.failed for tick in ticks)
    assert [bool(schedules.made(each)) for each in every] == [False, True, True] * 20


@pytest.mark.parametrize("linked", [{}, *LINKED])
def test_uncommitted_queue_name_delays_only_schedules_that_use_it(schedules, other_gateway, linked):
    [plain] = add(schedules, 1)
    group = {"run_group": {"jobs": {"a": {"job": JOB, "queue": "new"}}}}
    options = group if "run_group" in linked else {**linked, "queue": "new"}
    [held] = add(schedules, 1, since=NOON - MINUTE / 2, **options)

    with other_gateway.connection.transaction(force_rollback=True):
        other_gateway.connection.execute("insert into pgbroker.queue (name) values ('new')")
        tick = tick_with_bounded_wait(schedules)

    assert [each.id for each in tick.failed] == [held]
    assert schedules.made(plain) == [NOON]
    schedules.set_clock(NOON + BACKOFF)
    assert schedules.tick().made == 1
    assert schedules.made(held) == [NOON]


def test_schedules_that_need_a_new_queue_name_are_processed_last(schedules, monkeypatch):
    """Another transaction may be inserting the name. Here, the tick runs out of time before it reaches them."""
    new, known = add(schedules, 3, since=NOON - MINUTE / 2, queue="new"), add(schedules, 3)
    monkeypatch.setattr(scheduler, "BATCHES_SECONDS", -1)

    tick = schedules.tick()

    assert (tick.made, tick.has_more, tick.failed) == (3, True, [])
    assert [schedules.made(each) for each in known] == [[NOON]] * 3
    monkeypatch.undo()
    assert (schedules.tick().made, [schedules.made(each) for each in new]) == (3, [[NOON]] * 3)


def test_failure_is_not_recorded_if_schedule_was_locked_meanwhile(schedules, other_gateway):
    """The rollback releases the schedule's lock, so it can be taken before the failure is recorded."""
    [held] = add(schedules, 1)
    [last] = add(schedules, 1, **LINKED[0])
    locks = locking(other_gateway, [held])
    seen = []

    def take(execute, sql, params, many, context):
        if "set failures = schedule.failures + 1" in sql and not seen:
            seen.append(locks.__enter__())
        return execute(sql, params, many, context)

    schedules.rows.run(
        "insert into pgbroker.job_name (tenant_id, name, job_id) select tenant_id, %s, 9 from pgbroker.schedule"
        " where id = %s",
        name_occurrence(held, NOON), held,
    )  # fmt: skip
    with connection.execute_wrapper(take):
        tick = tick_with_bounded_wait(schedules)
    assert seen
    locks.__exit__(None, None, None)

    assert (tick.made, tick.failed) == (1, [])
    assert schedules.made(last) == [NOON]
    assert schedules.state(held, "failures", "wake_at") == (0, NOON)
