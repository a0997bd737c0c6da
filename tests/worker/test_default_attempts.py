"""With default settings, a job gets ten attempts over an hour, of which three may time out or crash."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from django_pgbroker import (
    ByError,
    CircuitBreaker,
    Constant,
    JobState,
    create_schedule,
    enqueue,
    preview_delays,
    redrive_jobs,
)
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.alerts.rules import FAILING_FOR
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.maintenance.reclaim import Reclaimer
from django_pgbroker.models import DeadLetter, Job
from django_pgbroker.store.leases import find_overdue_jobs, reclaim_overdue_jobs
from django_pgbroker.testing import freeze_clock, run_jobs

NOON = datetime(2030, 6, 1, 12, tzinfo=UTC)


@pytest.fixture
def clock(db):
    with freeze_clock(NOON) as frozen:
        yield frozen


@pytest.fixture
def scripted(declare):
    """Declare a job whose attempts follow a script: ``t`` times out, and ``e`` or the script's end raises."""

    def scripted(**options):
        @declare(**{"retry": None, "max_attempts": None, **options})
        def follow(ctx, script=""):
            assert not ctx.headers
            if script[ctx.attempt - 1 : ctx.attempt] == "t":
                raise JobStopped(Stop(StopKind.TIMED_OUT, "timeout exceeded"))
            raise ConnectionError

        return follow

    return scripted


def count_attempts(clock):
    attempts = 0
    while runs := run_jobs(raise_errors=False):
        attempts += len(runs)
        clock.advance(hours=1)
    return attempts


@pytest.mark.parametrize("by_error", [False, True])
def test_delays_with_any_jitter(by_error):
    settings = get_settings()
    policy = ByError({KeyError: Constant(1)}) if by_error else settings.default_retry
    delays = preview_delays(policy, settings.default_max_attempts - 1)

    assert sum(each.min_seconds for each in delays) >= 3600
    assert sum(each.max_seconds for each in delays[:3]) < 15
    # The seventh failure raises the alert.
    assert FAILING_FOR.total_seconds() < sum(each.min_seconds for each in delays[:6])
    assert sum(each.max_seconds for each in delays[:6]) < 300


@pytest.mark.parametrize(
    ("script", "of_type", "of_job", "configured", "attempts"),
    [
        ("", None, None, {}, 10),
        ("tttt", None, None, {}, 3),
        ("eeeett", None, None, {}, 10),
        ("tetet", None, None, {}, 5),
        ("t" * 10, 10, None, {}, 10),
        ("t" * 12, None, 12, {}, 12),
        ("t" * 10, None, None, {"DEFAULT_MAX_ATTEMPTS": 10}, 10),
    ],
)
def test_number_of_attempts(scripted, clock, settings, *, script, of_type, of_job, configured, attempts):
    settings.PGBROKER = configured
    enqueue(scripted(max_attempts=of_type).name, {"script": script}, max_attempts=of_job)

    assert count_attempts(clock) == DeadLetter.objects.get().attempt == attempts


def test_a_redrive_starts_the_count_again(scripted, clock):
    handle = scripted().enqueue("ettt")
    count_attempts(clock)

    redrive_jobs(handle.id, actor="test")

    assert count_attempts(clock) == 4


def test_the_probes_of_a_breaker_are_not_counted(scripted, clock):
    scripted(breaker=CircuitBreaker(failures=100)).using(max_attempts=10 + 2).enqueue("t" * 12)
    assert count_attempts(clock) == 3 + 2


@pytest.mark.parametrize("is_overdue", [False, True])
@pytest.mark.parametrize(
    ("deaths", "timeouts", "state"), [(1, 0, JobState.SCHEDULED), (2, 0, JobState.DEAD), (1, 1, JobState.DEAD)]
)
def test_reclaimed_job(scripted, gateway, rows, *, is_overdue, deaths, timeouts, state):
    """A quarantined job would hold up its sequence and its schedule, without an alert."""
    handle = scripted().enqueue()
    rows.run(
        "update pgbroker.job set state = 1, attempt = 6, deaths = %s, lapses = %s, lease_token = 5, leased_at = now(),"
        " started_at = now() - interval '1 hour', lease_expires_at = now() - interval '1 s', worker_id = 77",
        deaths,
        deaths,
    )
    rows.run("update pgbroker.job_payload set headers = %s::jsonb", json.dumps({"pgbroker.timeouts": [1] * timeouts}))

    if is_overdue:
        reclaim_overdue_jobs(gateway, find_overdue_jobs(gateway, 10, 0))
    else:
        Reclaimer().tick(gateway, batch=10)

    assert handle.status() is state


def test_until_empty_leaves_a_distant_retry_and_the_jobs_behind_it(scripted, run_until_empty, caplog):
    fail = scripted(sequence_key="{script}", retry=lambda attempt: 0.01 if attempt == 1 else 3600)
    first, second = fail.enqueue("e"), fail.enqueue("e")
    blocked, behind_blocked = fail.using(depends_on=[first]).enqueue("ee"), fail.enqueue("ee")

    assert run_until_empty() == 0

    assert Job.objects.get(pk=first.id).attempt == 2
    assert [each.status().label for each in (second, blocked, behind_blocked)] == ["parked", "blocked", "parked"]
    assert "worker.left_jobs" in [getattr(each, "event", None) for each in caplog.records]


@pytest.mark.parametrize(
    ("overlap", "retry", "is_capped"),
    [("skip", None, True), ("queue_behind", None, True), ("allow", None, False), ("skip", Constant(600), False)],
)
def test_a_retry_holds_up_a_schedule_for_about_one_interval(scripted, clock, *, overlap, retry, is_capped):
    fail = scripted(retry=retry)
    create_schedule("sync", {"job": fail.name, "cron": "* * * * *", "overlap": overlap}, actor="test")
    clock.advance(minutes=1)
    run_jobs(schedules=True, raise_errors=False)
    for _ in range(7):
        clock.advance(hours=1)
        run_jobs(raise_errors=False)

    delay = Job.objects.get().available_at - (NOON + timedelta(hours=7, minutes=1))
    assert (delay <= timedelta(seconds=72)) == is_capped
