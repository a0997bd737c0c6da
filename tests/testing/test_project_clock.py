"""The helpers follow ``timezone.now()``, which freezegun and time-machine move, and not the machine's speed."""

import time
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from unittest import mock

import freezegun
import pytest
import time_machine
from django.db import connection, transaction
from django.test.utils import CaptureQueriesContext
from django.utils import timezone

from django_pgbroker import (
    Constant,
    Debounce,
    InvalidOption,
    JobState,
    RateLimit,
    Snooze,
    Unique,
    chain,
    create_schedule,
    cron,
    job,
    pause_queue,
    sync_schedules,
)
from django_pgbroker.models import Job
from django_pgbroker.testing import assert_enqueued, freeze_clock, run_jobs
from tests.celery_broker.conftest import app
from tests.celery_broker.helpers import declare
from tests.django_tasks_backend import functions
from tests.django_tasks_backend.api import BROKER, task
from tests.testing.support import both_kinds, query, write, written
from tests.testing.test_clock import DEFINITION

__all__ = ["app"]

pytestmark = pytest.mark.oldest

PAST, FUTURE = (datetime(year, 6, 1, 12, tzinfo=UTC) for year in (2020, 2090))
HOUR = timedelta(hours=1)


@contextmanager
def with_freezegun(at, *, tick):
    with freezegun.freeze_time(at, tick=tick, ignore=["_pytest.timing"]) as frozen:
        yield lambda duration: frozen.move_to(datetime.now(UTC) + duration)


@contextmanager
def with_time_machine(at, *, tick):
    with time_machine.travel(at.timestamp(), tick=tick) as traveller:
        yield traveller.shift


@contextmanager
def with_mock(at, *, tick):
    with mock.patch("django.utils.timezone.now", return_value=at) as now:
        yield lambda duration: setattr(now, "return_value", now.return_value + duration)


@pytest.fixture(
    params=[
        (with_freezegun, PAST, False),
        (with_freezegun, FUTURE, True),
        (with_time_machine, FUTURE, False),
        (with_time_machine, PAST, True),
    ],
    ids=["freezegun", "ticking freezegun", "time-machine", "ticking time-machine"],
)
def move(request, db):
    """Set the time to noon, and return a function that moves it by a timedelta."""
    travel, at, tick = request.param
    with travel(at, tick=tick) as move:
        yield move


each_library = pytest.mark.parametrize("travel", [with_freezegun, with_time_machine, with_mock])


def check_start_and_expiry(move):
    note = job("t.note")(write)
    note.using(delay=HOUR).enqueue("delay")
    note.using(run_at=timezone.now() + 2 * HOUR).enqueue("run_at")
    note.using(expires=HOUR, deadline=timezone.now() + HOUR).enqueue("in time")

    for expected in ("in time", "delay", "run_at"):
        assert [run.state for run in run_jobs()] == [JobState.COMPLETED]
        assert written()[-1] == expected
        move(HOUR / 2)
        assert run_jobs() == []
        move(HOUR / 2)


def test_delay_and_run_at(move):
    check_start_and_expiry(move)


@both_kinds
@each_library
@pytest.mark.parametrize("at", [PAST, FUTURE, None])
def test_any_time_in_both_kinds_of_test(travel, at):
    with travel(at or datetime.now(UTC), tick=False) as move:
        check_start_and_expiry(move)


@pytest.mark.parametrize("travel", [with_freezegun, with_time_machine])
def test_ticking_from_the_present(db, travel):
    with travel(datetime.now(UTC), tick=True) as move:
        check_start_and_expiry(move)


@pytest.mark.parametrize("travel", [with_freezegun, with_time_machine])
@pytest.mark.parametrize("is_inline", [False, True])
@pytest.mark.parametrize("use_tz", [False, True])
def test_naive_projects_and_inline_mode(db, settings, travel, is_inline, use_tz):
    settings.USE_TZ, settings.TIME_ZONE, settings.PGBROKER = use_tz, "America/New_York", {"INLINE": is_inline}
    with travel(PAST, tick=False) as move:
        check_start_and_expiry(move)


def test_expiry_and_deadline(move):
    note = job("t.note")(write)
    limits = [{"expires": HOUR}, {"expires": timezone.now() + HOUR}, {"deadline": HOUR}]
    handles = [note.using(**each).enqueue("late") for each in limits]
    move(2 * HOUR)

    assert run_jobs() == []
    assert [each.status() for each in handles] == [JobState.EXPIRED] * 3


def test_retries_and_snoozes(move):
    @job("t.flaky", retry=Constant(3600))
    def flaky(ctx):
        write("run")
        if len(written()) == 1:
            raise OSError
        if len(written()) == 2:
            raise Snooze(until=timezone.now() + HOUR)

    flaky.enqueue()
    for state in (JobState.SCHEDULED, JobState.SCHEDULED, JobState.COMPLETED):
        assert [run.state for run in run_jobs(raise_errors=False)] == [state]
        move(HOUR / 4)
        assert run_jobs() == []
        move(2 * HOUR)


def test_debounce_and_unique_periods(move):
    debounced = job("t.debounced", debounce=Debounce(3600))(write)
    daily = job("t.daily", unique=Unique(period=86_400))(write)
    debounced.enqueue("debounced")
    daily.enqueue("daily")
    move(HOUR * 0.75)
    debounced.enqueue("debounced")
    move(HOUR * 0.75)
    run_jobs()
    assert written() == ["daily"]
    assert daily.enqueue("daily").is_duplicate

    move(24 * HOUR)
    assert not daily.enqueue("daily").is_duplicate
    assert len(run_jobs()) == 2


def test_rate_limits_and_pauses(move):
    job("t.rated", rate_limit=RateLimit(1, per=3600))(write).enqueue_many({"text": text} for text in "abc")
    assert [len(run_jobs()), len(run_jobs())] == [1, 0]
    pause_queue("default", until=timezone.now() + 3 * HOUR, actor="ada")

    for expected in (0, 1, 1):
        move(2 * HOUR)
        assert len(run_jobs()) == expected


def test_assertions_see_the_tests_time(move):
    note = job("t.note")(write)
    before = timezone.now()
    note.using(delay=HOUR).enqueue("later")

    [found] = assert_enqueued(note)
    assert before <= found.run_at - HOUR <= timezone.now()


@pytest.mark.parametrize("is_synced", [True, False])
def test_schedules_run_from_the_first_call(db, is_synced):
    job("t.daily", schedule=cron("0 13 * * *", tz="UTC"))(lambda ctx: write(f"{ctx.occurrence.scheduled_for:%Y %H}"))
    if is_synced:
        sync_schedules()

    for travel, at in [(with_freezegun, FUTURE), (with_time_machine, PAST)]:
        with travel(at, tick=True) as move:
            assert run_jobs(schedules=True) == []
            move(2 * HOUR)
            assert run_jobs() == []
            assert [len(run_jobs(schedules=True)), len(run_jobs(schedules=True))] == [1, 0]
            move(24 * HOUR)
            run_jobs(schedules=True)

    assert written() == ["2090 13", "2090 13", "2020 13", "2020 13"]
    with pytest.raises(InvalidOption):
        run_jobs(schedules=True)


def test_a_schedule_runs_if_the_test_starts_at_its_time(move):
    job("t.noon", schedule=cron("0 * * * *", tz="UTC"))(lambda: None)
    move(-timedelta(seconds=timezone.now().second))

    assert len(run_jobs(schedules=True)) == 1


def test_a_schedule_that_the_test_creates_counts_from_then(move):
    job("t.noop")(lambda: None)
    create_schedule("created", {"job": "t.noop", "cron": "0 13 * * *", "tz": "UTC"}, actor="ada")
    move(2 * HOUR)

    assert len(run_jobs(schedules=True)) == 1


@both_kinds
@each_library
def test_jobs_from_before_the_move_run_and_the_real_time_returns(travel):
    note = job("t.note")(write)
    chain(note.s("first"), note.s("second")).enqueue()
    with travel(PAST, tick=False):
        run_jobs()
        assert written() == ["first", "second"]
        note.using(delay=HOUR).enqueue("past")

    assert query("select pgbroker.clock() = statement_timestamp()") == [(True,)]
    note.using(delay=HOUR).enqueue("later")
    run_jobs()
    assert written()[2:] == ["past"]


def test_a_rollback_does_not_lose_the_time(move):
    note = job("t.note")(write)
    with transaction.atomic():
        note.enqueue("undone")
        transaction.set_rollback(True)
    note.enqueue("kept")

    assert Job.objects.get().created_at.year == timezone.now().year


def test_freeze_clock_starts_at_the_tests_time_and_then_takes_precedence(move):
    note = job("t.note")(write)
    with freeze_clock() as clock:
        assert clock.now().year == timezone.now().year
        note.using(delay=HOUR).enqueue("later")
        move(2 * HOUR)
        assert run_jobs() == []
        clock.advance(HOUR)
        assert len(run_jobs()) == 1


def test_moving_the_time_adds_no_logged_query(db):
    note = job("t.note")(write)
    note.enqueue("creates the names")
    with CaptureQueriesContext(connection) as real:
        note.enqueue("now")
    with with_freezegun(PAST, tick=False), CaptureQueriesContext(connection) as moved:
        note.enqueue("now")

    assert [each["sql"] for each in moved] == [each["sql"] for each in real]


@both_kinds
def test_slow_handlers_change_nothing_without_a_frozen_clock():
    @job("t.slow", rate_limit=RateLimit(1, per=0.1))
    def slow(n):
        if n == 0:
            note.using(expires=0.05).enqueue("in time")
            note.using(delay=0.05).enqueue("delayed")
            chain(note.using(run_at=timezone.now()).s("now"), note.s("next")).enqueue()
        time.sleep(0.3)

    note, before = job("t.note")(write), query(DEFINITION)
    slow.enqueue_many({"n": n} for n in range(3))

    assert [run.job_type for run in run_jobs()].count("t.slow") == 1
    assert written() == ["in time", "now", "next"]
    assert query(DEFINITION) == before


def test_a_mock_that_is_no_time_is_ignored(db):
    with mock.patch("django.utils.timezone.now"):
        job("t.noop")(lambda: None).enqueue()
        assert len(run_jobs()) == 1


def test_a_celery_countdown_and_a_retry(app):
    @declare(app, name="shop.remind", bind=True)
    def remind(self):
        write(str(self.request.retries))
        if not self.request.retries:
            raise self.retry(countdown=3600)

    with with_freezegun(PAST, tick=False) as move:
        remind.apply_async(countdown=3600, expires=86_400)
        for expected in ([], ["0"], ["0", "1"]):
            run_jobs(raise_errors=False)
            assert written() == expected
            move(HOUR)
    run_jobs()  # On the real time again, it also restores the function.


@pytest.mark.parametrize("travel", [with_freezegun, with_time_machine])
def test_a_django_task_and_an_async_job(db, settings, travel):
    @job("t.async")
    async def later():
        await job("t.note")(write).using(delay=HOUR).aenqueue("from a job")

    settings.TASKS = {"default": {"BACKEND": BROKER}}
    with travel(PAST, tick=False) as move:
        result = task(functions.add).using(run_after=timezone.now() + HOUR).enqueue(1, 2)
        later.enqueue()
        assert len(run_jobs()) == 1
        move(HOUR)
        assert len(run_jobs()) == 2
        result.refresh()

    assert (result.enqueued_at, result.finished_at) == (PAST, PAST + HOUR)


def test_outside_tests_the_database_keeps_its_own_time(db, monkeypatch):
    monkeypatch.setattr("django_pgbroker.operations.databases.are_tests_running", lambda: False)
    with with_time_machine(PAST, tick=False):
        job("t.noop")(lambda: None).enqueue()

    assert Job.objects.get().created_at.year != PAST.year
