"""Retry delays that overflow a date, and the time zones of the caller, the process and Django."""

import time
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from django.core.management import call_command
from django.utils import timezone

from django_pgbroker import Exponential, InvalidOption, redrive_jobs
from django_pgbroker.domain.failures.backoff import MAX_DELAY_SECONDS
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Execution, Job
from tests.maintenance.waiting import wait_until


class Endless:
    """A custom retry policy without a cap."""

    def delay_seconds(self, attempt, random):
        return 5.0 ** min(attempt, 400)


@pytest.mark.parametrize("attempt", [16, 50, 999, 2_000])
@pytest.mark.parametrize("policy", [Exponential(5, factor=5, cap_seconds=MAX_DELAY_SECONDS, jitter=False), Endless()])
def test_retry_delay_is_capped_after_many_attempts(declare, start, rows, attempt, policy):
    def fail():
        raise ValueError("again")

    handle = declare("tests.fail", max_attempts=1000, retry=policy)(fail).enqueue()
    rows.run("alter table pgbroker.job drop constraint job_max_attempts_check")
    try:
        rows.run("update pgbroker.job set attempt = %s, max_attempts = 3000", attempt - 1)
        start(concurrency=1)
        wait_until(lambda: handle.status() is JobState.SCHEDULED, "it waits for its next attempt")
        job = Job.objects.get(pk=handle.id)
        assert job.attempt == attempt
        assert timedelta(days=364) < job.available_at - timezone.now() <= timedelta(days=366)
    finally:
        rows.run("delete from pgbroker.job")
        rows.run(
            "alter table pgbroker.job add constraint job_max_attempts_check check (max_attempts between 1 and 1000)"
        )


def test_job_dead_after_1000_attempts_can_be_listed_and_redriven(declare, run_until_empty, rows, capsys):
    runs = []

    def fail_once():
        runs.append(1)
        if len(runs) == 1:
            raise ValueError("again")

    policy = Exponential(5, factor=5, cap_seconds=MAX_DELAY_SECONDS)
    handle = declare("tests.fail", retry=policy, max_attempts=1000)(fail_once).enqueue()
    rows.run("update pgbroker.job set attempt = 999")
    run_until_empty()
    assert handle.status() is JobState.DEAD
    call_command("pgbroker_jobs", "list", "--state", "dead")
    assert "tests.fail" in capsys.readouterr().out

    assert redrive_jobs([handle.id], actor="test").changed == 1
    assert Job.objects.get(pk=handle.id).attempt == 0
    run_until_empty()
    assert handle.status() is JobState.COMPLETED


@pytest.fixture
def elsewhere(settings, monkeypatch):
    """Set Django's time zone to Los Angeles and the process's to Tokyo."""
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    time.tzset()
    settings.TIME_ZONE = "America/Los_Angeles"
    yield
    monkeypatch.undo()
    time.tzset()


def test_same_time_in_different_zones_gives_the_same_run_time(elsewhere, declare, run_until_empty):
    noop = declare("tests.noop")(lambda: 1)
    at = datetime.now(UTC) + timedelta(seconds=3)
    zones = ["UTC", "Asia/Tokyo", "America/Los_Angeles"]
    for zone in zones:
        noop.using(run_at=at.astimezone(ZoneInfo(zone))).enqueue()
    assert set(Job.objects.values_list("available_at", flat=True)) == {at}

    run_until_empty(concurrency=3)

    claimed = Execution.objects.values_list("leased_at", flat=True)
    assert len(claimed) == 3
    assert min(claimed) >= at


@pytest.mark.parametrize(
    "naive",
    [
        datetime(2030, 1, 1, 12),
        datetime(2030, 3, 10, 2, 30),  # Doesn't exist in Los Angeles.
        datetime(2030, 11, 3, 1, 30, fold=1),  # Ambiguous in Los Angeles.
    ],
)
def test_naive_datetime_is_rejected(elsewhere, declare, broker_database, naive):
    noop = declare("tests.noop")(lambda: 1)
    for option in ("run_at", "expires", "deadline"):
        with pytest.raises(InvalidOption, match=option):
            noop.using(**{option: naive}).enqueue()
    assert not Job.objects.exists()
