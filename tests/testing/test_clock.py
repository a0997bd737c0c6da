"""Freezing and moving the database clock with ``freeze_clock()``."""

from datetime import UTC, datetime, timedelta

import pytest
from django.db import DataError, IntegrityError, transaction

from django_pgbroker import Constant, InvalidOption, JobState, RateLimit, create_schedule, cron, job, sync_schedules
from django_pgbroker.models import Schedule
from django_pgbroker.registry import registry
from django_pgbroker.testing import freeze_clock, run_jobs
from tests.testing.support import both_kinds, query, write, written

pytestmark = pytest.mark.oldest

NOON = datetime(2020, 6, 1, 12, tzinfo=UTC)
DEFINITION = "select pg_get_functiondef(oid), obj_description(oid) from pg_proc where oid = 'pgbroker.clock'::regproc"


@pytest.fixture
def clock(db):
    with freeze_clock(NOON) as frozen:
        yield frozen


def test_delay_and_expiry(clock):
    note = job("t.note")(write)
    note.using(delay=60).enqueue("delayed")
    expiring = note.using(expires=30).enqueue("expired")

    clock.advance(59)
    assert run_jobs() == []
    assert expiring.status() is JobState.EXPIRED
    clock.advance(timedelta(seconds=1))
    run_jobs()
    assert written() == ["delayed"]


def test_a_sequence_waits_for_a_retry(clock):
    @job("t.ordered", sequence_key="{key}", retry=Constant(60))
    def ordered(ctx, key, n):
        assert (key, n, ctx.attempt) != ("a", 1, 1)
        write(f"{key}{n}")

    for key, n in [("a", 1), ("a", 2), ("a", 3), ("b", 1)]:
        ordered.enqueue(key, n)

    run_jobs(raise_errors=False)
    assert written() == ["b1"]
    clock.advance(minutes=2)
    run_jobs()
    assert written() == ["b1", "a1", "a2", "a3"]


def test_rate_limit(clock):
    job("t.rated", rate_limit=RateLimit(1, per=60))(write).enqueue_many({"text": text} for text in "abc")

    for expected in ("a", "ab", "abc"):
        run_jobs()
        assert written() == list(expected)
        clock.advance(61)


@both_kinds
@pytest.mark.parametrize("year", [2020, 2090])
def test_schedules_count_from_the_frozen_time_and_run_only_on_request(year):
    job("t.daily", schedule=cron("0 13 * * *", tz="UTC"))(lambda ctx: write(f"{ctx.occurrence.scheduled_for:%Y %H}"))
    sync_schedules()
    old = NOON.replace(year=2010)
    Schedule.objects.update(counts_from=old, next_run_at=old, wake_at=old)  # As with --keepdb.
    assert run_jobs() == []

    with freeze_clock(NOON.replace(year=year)) as clock:
        assert run_jobs(schedules=True) == []
        clock.advance(hours=1)
        assert run_jobs() == []
        run_jobs(schedules=True)
        assert run_jobs(schedules=True) == []

    assert written() == [f"{year} 13"]
    assert abs(Schedule.objects.get().next_run_at - datetime.now(UTC)) < timedelta(days=2)


def test_a_schedule_that_cannot_be_enqueued_fails_the_test(clock):
    job("t.gone")(lambda: None)
    create_schedule("hourly", {"job": "t.gone", "cron": "0 * * * *", "tz": "UTC"}, actor="test")
    registry.forget("t.gone")
    clock.advance(hours=1)

    with pytest.raises(AssertionError, match="hourly"):
        run_jobs(schedules=True)


@both_kinds
def test_the_clock_is_restored_after_an_exception():
    before = query(DEFINITION)

    with pytest.raises(KeyError), freeze_clock():
        raise KeyError
    with pytest.raises(DataError), transaction.atomic(), freeze_clock():
        query("select 1/0")
    with pytest.raises(IntegrityError), transaction.atomic(), freeze_clock():
        write(None)

    assert query(DEFINITION) == before


def test_nesting(clock):
    with freeze_clock() as inner:
        inner.advance(days=1)
        assert inner.now() == NOON + timedelta(days=1)

    assert clock.now() == NOON


def test_bad_moves_change_nothing(clock):
    for move in (
        lambda: clock.advance(hours=-1),
        lambda: clock.advance("1h"),
        lambda: clock.move_to(datetime(2030, 1, 1)),
        lambda: freeze_clock("2030-01-01"),
        lambda: freeze_clock().advance(1),
    ):
        with pytest.raises(InvalidOption):
            move()

    assert clock.now() == NOON
