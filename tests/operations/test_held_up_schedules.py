"""What holds up one schedule costs the others one short time-out at most: arrears of its kind, keys, names, rows."""

import itertools
from contextlib import contextmanager
from datetime import timedelta
from types import SimpleNamespace

import pytest
from django.db import DatabaseError, connection

from django_pgbroker.domain.schedules.occurrence_note import name_occurrence
from django_pgbroker.domain.schedules.overlap import Overlap
from django_pgbroker.operations.schedules import scheduling
from django_pgbroker.operations.schedules.scheduling import PATIENCE_MILLISECONDS
from django_pgbroker.store.errors import is_locked_out
from tests.fixtures.schedules import JOB, NOON
from tests.operations.test_overlaps import TEMPLATE

pytestmark = pytest.mark.slow

MINUTE = timedelta(minutes=1)
NUMBERS = itertools.count()
BACK_OFF = timedelta(seconds=5)

TIED = [{"run_group": TEMPLATE}, {"overlap": "queue_behind"}, {"overlap": "cancel_previous"}]

#: What a tick used to wait, twice, for one key that is held.
TOO_LONG_MILLISECONDS = 2_000


@pytest.fixture(autouse=True)
def noon(schedules, rows):
    """The clock stands, and the names of the jobs are known."""
    schedules.set_clock(NOON)
    rows.queue("default")
    rows.job_type(JOB)


def add(schedules, count, since=NOON, **words):
    return [schedules.add(f"s{next(NUMBERS)}", since=since, cron="* * * * *", **words) for _ in range(count)]


@contextmanager
def taking(rival, ids):
    """A transaction that is about to store the keys of these schedules, and does not in the end."""
    with rival.connection.transaction(force_rollback=True):
        for schedule_id in ids:
            rival.connection.execute(
                "insert into pgbroker.job_name (tenant_id, name, job_id)"
                " select tenant_id, %s, 9 from pgbroker.schedule where id = %s",
                [name_occurrence(schedule_id, NOON), schedule_id],
            )
        yield


@contextmanager
def locking(rival, ids):
    """A transaction that holds these schedules."""
    with rival.connection.transaction(force_rollback=True):
        rival.connection.execute("select from pgbroker.schedule where id = any (%s) for update", [ids])
        yield


def tick_in_time(schedules, **more):
    """Its waits for locks are added up by their limits: the clock on the wall would count the work too."""
    limits, waits = [], []

    def note(execute, sql, params, many, context):
        if "lock_timeout = " in sql:
            limits.append(int(sql.rpartition("= ")[2]))
        try:
            return execute(sql, params, many, context)
        except DatabaseError as error:
            if is_locked_out(error):
                waits.append(limits[-1])
            raise

    with connection.execute_wrapper(note):
        tick = schedules.tick(**more)
    assert sum(waits) < TOO_LONG_MILLISECONDS
    return tick


# Arrears


@pytest.mark.parametrize("tied", TIED)
def test_many_with_ties_that_have_waited_longer_do_not_hold_up_plain_ones(schedules, tied):
    late = add(schedules, 5, since=NOON - MINUTE, **tied)
    [plain] = add(schedules, 1)

    tick = schedules.tick(batch=3)

    assert schedules.made(plain) == [NOON]
    assert [bool(schedules.made(each)) for each in late] == [True, True, True, False, False]
    assert tick.has_more


@pytest.mark.parametrize("tied", TIED)
def test_many_plain_ones_that_have_waited_longer_do_not_hold_up_one_with_ties(schedules, tied):
    late = add(schedules, 5, since=NOON - MINUTE)
    [last] = add(schedules, 1, **tied)

    tick = schedules.tick(batch=3)

    assert schedules.made(last) == [NOON]
    assert [bool(schedules.made(each)) for each in late] == [True, True, True, False, False]
    assert tick.has_more


def test_very_many_occurrences_of_plain_ones_do_not_hold_up_one_with_ties(schedules):
    """One transaction cannot make them all."""
    add(schedules, 14, since=NOON - 79 * MINUTE, grace=86400)
    [last] = add(schedules, 1, **TIED[0])

    tick = schedules.tick()

    assert (tick.made, tick.has_more) == (13 * 80 + 1, True)
    assert schedules.made(last) == [NOON]


@pytest.mark.parametrize("overlap", [each.value for each in Overlap])
@pytest.mark.parametrize("group", [{}, {"run_group": TEMPLATE}])
def test_the_statement_knows_a_plain_one_as_the_scheduler_does(schedules, overlap, group):
    """One of a kind fills the batch of its kind, and none of the other."""
    is_plain = not group and overlap in {"allow", "skip"}
    add(schedules, 2, overlap=overlap, **group)
    [other] = add(schedules, 1, **(TIED[0] if is_plain else {}))

    assert schedules.tick(batch=1).made == 2
    assert schedules.made(other) == [NOON]


def test_those_that_somebody_holds_take_nobodys_place(schedules, rival):
    plain, tied = add(schedules, 4), add(schedules, 4, **TIED[1])

    with locking(rival, [*plain[:2], *tied[:2]]):
        tick = tick_in_time(schedules, batch=2)

    assert (tick.made, tick.failed) == (4, [])
    assert [bool(schedules.made(each)) for each in (*plain, *tied)] == [False, False, True, True] * 2


# Keys and names


@pytest.mark.parametrize("tied", [{}, *TIED[1:]])
def test_a_key_that_an_open_transaction_is_about_to_take_costs_its_schedule_alone(schedules, rival, tied):
    before, with_ties = add(schedules, 50), add(schedules, 3, **TIED[0])
    [held] = add(schedules, 1, **tied)
    plain = before + add(schedules, 50)

    with taking(rival, [held]):
        tick = tick_in_time(schedules)

    assert [each.id for each in tick.failed] == [held]
    assert "lock timeout" in tick.failed[0].reason
    assert (tick.made, tick.has_more) == (103, False)
    assert all(schedules.made(each) == [NOON] for each in (*plain, *with_ties))
    assert schedules.tick().made == 0
    schedules.set_clock(NOON + BACK_OFF)
    assert schedules.tick().made == 1
    assert schedules.made(held) == [NOON]


def test_a_tick_waits_long_for_one_lock_alone(schedules, rival):
    """The limits that it sets: one for those together, the short one from the first failure on."""
    held = [*add(schedules, 2), *add(schedules, 2, **TIED[1])]
    limits = []

    def note(execute, sql, params, many, context):
        if "lock_timeout = " in sql:
            limits.append(int(sql.rpartition("= ")[2]))
        return execute(sql, params, many, context)

    with taking(rival, held), connection.execute_wrapper(note):
        tick = schedules.tick()

    assert sorted(each.id for each in tick.failed) == held
    assert limits[0] == PATIENCE_MILLISECONDS
    assert max(limits[1:]) * 10 < PATIENCE_MILLISECONDS


@pytest.mark.extended
def test_however_many_keys_are_held_all_is_found_in_the_end_and_healthy_ones_are_made(schedules, rival, monkeypatch):
    """The time of a tick is over after twenty transactions."""
    clock = itertools.count(step=scheduling.LOTS_SECONDS / 20)
    monkeypatch.setattr(scheduling, "time", SimpleNamespace(monotonic=lambda: next(clock)))
    every = add(schedules, 60)
    held = every[::3]

    with taking(rival, held):
        ticks = [schedules.tick()]
        while ticks[-1].has_more:
            ticks.append(schedules.tick())

    assert sorted(each.id for tick in ticks for each in tick.failed) == held
    assert len(ticks) > 1
    assert all(tick.failed for tick in ticks)
    assert [bool(schedules.made(each)) for each in every] == [False, True, True] * 20


@pytest.mark.parametrize("tied", [{}, *TIED])
def test_a_name_that_an_open_transaction_is_storing_costs_the_schedules_that_need_it_alone(schedules, rival, tied):
    [plain] = add(schedules, 1)
    group = {"run_group": {"jobs": {"a": {"job": JOB, "queue": "new"}}}}
    words = group if "run_group" in tied else {**tied, "queue": "new"}
    [held] = add(schedules, 1, since=NOON - MINUTE / 2, **words)

    with rival.connection.transaction(force_rollback=True):
        rival.connection.execute("insert into pgbroker.queue (name) values ('new')")
        tick = tick_in_time(schedules)

    assert [each.id for each in tick.failed] == [held]
    assert schedules.made(plain) == [NOON]
    schedules.set_clock(NOON + BACK_OFF)
    assert schedules.tick().made == 1
    assert schedules.made(held) == [NOON]


def test_schedules_that_need_a_new_name_are_made_after_all_others_and_nobody_waits_for_it(schedules, monkeypatch):
    """Somebody else may be storing it; here the time of a tick is over before their turn."""
    new, known = add(schedules, 3, since=NOON - MINUTE / 2, queue="new"), add(schedules, 3)
    monkeypatch.setattr(scheduling, "LOTS_SECONDS", -1)

    tick = schedules.tick()

    assert (tick.made, tick.has_more, tick.failed) == (3, True, [])
    assert [schedules.made(each) for each in known] == [[NOON]] * 3
    monkeypatch.undo()
    assert (schedules.tick().made, [schedules.made(each) for each in new]) == (3, [[NOON]] * 3)


def test_a_failure_of_a_schedule_that_somebody_has_just_taken_is_not_noted_and_stops_no_other(schedules, rival):
    """Its transaction is rolled back, and lets go of it; the one that notes why comes next."""
    [held] = add(schedules, 1)
    [last] = add(schedules, 1, **TIED[0])
    locks = locking(rival, [held])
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
        tick = tick_in_time(schedules)
    assert seen
    locks.__exit__(None, None, None)

    assert (tick.made, tick.failed) == (1, [])
    assert schedules.made(last) == [NOON]
    assert schedules.state(held, "failures", "wake_at") == (0, NOON)
