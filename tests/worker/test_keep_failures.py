"""With keep="failures", a success leaves no history unless something needs it."""

from datetime import UTC, datetime

import pytest

from django_pgbroker import (
    ConfigurationError,
    Dependency,
    JobNotFound,
    JobState,
    Snooze,
    create_schedule,
    group,
    redrive_jobs,
)
from django_pgbroker.models import ArchivedJob, Execution, Job, JobPayload, JobTag, Schedule, StatMinute
from django_pgbroker.testing import freeze_clock, run_jobs


@pytest.fixture
def work(declare, quick_settings):
    return declare("tests.work", keep="failures")(lambda: 1)


def archived():
    return set(ArchivedJob.objects.values_list("id", flat=True))


def test_a_success_is_counted_and_deleted_and_other_types_are_kept(work, declare, run_until_empty):
    deleted, kept = work.using(tags="a").enqueue(), declare("tests.other")(lambda: 2).using(tags="a").enqueue()
    run_until_empty()
    assert archived() == {kept.id}
    assert [row.job_id for model in (Execution, JobTag, JobPayload) for row in model.objects.all()] == [kept.id] * 2
    assert sum(row.jobs for row in StatMinute.objects.all()) == 2
    with pytest.raises(JobNotFound):
        deleted.status()


@pytest.mark.parametrize(("error", "max_attempts"), [(ValueError(), 2), (Snooze(1), 2), (ValueError(), 1)])
def test_a_retried_snoozed_or_redriven_job_keeps_every_attempt(declare, db, error, max_attempts):
    errors = [error]

    @declare(keep="failures", max_attempts=max_attempts)
    def flaky():
        if errors:
            raise errors.pop()

    handle = flaky.enqueue()
    run_jobs(raise_errors=False)
    if max_attempts == 1:
        assert handle.status() is JobState.DEAD
        redrive_jobs([handle.id], actor="test")
    Job.objects.update(state=JobState.PENDING)
    run_jobs()
    assert handle.status() is JobState.COMPLETED
    assert Execution.objects.count() == 2


def test_workflows_keep_their_jobs(work, run_until_empty):
    work.using(depends_on=work.enqueue()).enqueue()
    work.using(key="import").enqueue()
    group(work.s(), work.s()).enqueue()
    expected = set(Job.objects.values_list("id", flat=True))
    work.enqueue()
    run_until_empty()
    assert archived() == expected


@pytest.mark.parametrize("overlap", ["allow", "skip", "queue_behind", "cancel_previous"])
def test_a_scheduled_job_is_deleted_unless_another_job_waits_for_its_key(work, db, overlap):
    with freeze_clock(datetime(2030, 1, 1, 0, 30, tzinfo=UTC)) as clock:
        create_schedule(
            "hourly", {"job": work.name, "cron": "0 * * * *", "tz": "UTC", "overlap": overlap}, actor="test"
        )
        key = f"schedule:{Schedule.objects.get().pk}:2030-01-01T03:00:00+00:00"
        waiting = work.using(
            depends_on=Dependency({"kind": "job", "key": key}, deferred=True, deadline=86_400)
        ).enqueue()
        runs = []
        for _ in range(3):
            clock.advance(hours=1)
            runs += run_jobs(schedules=True)
    assert len(runs) == 4
    assert archived() == {runs[2].id, waiting.id}


def test_an_idempotency_key_outlives_the_job(work, db):
    work.using(idempotency_key="once").enqueue()
    assert [run.state for run in run_jobs()] == [JobState.COMPLETED]
    assert archived() == set()
    assert work.using(idempotency_key="once").enqueue().is_duplicate


def test_limits_and_sequences_move_on(declare, quick_settings, run_until_empty):
    calls = []

    @declare(keep="failures", concurrency=1, sequence_key="all")
    def step(number):
        calls.append(number)

    for number in range(5):
        step.enqueue(number)
    run_until_empty()
    assert (calls, archived()) == ([0, 1, 2, 3, 4], set())


@pytest.mark.parametrize(
    "options",
    [{"keep": "errors"}, {"keep": False}, {"keep": "failures", "atomic": True}, {"keep": "none", "atomic": True}],
)
def test_invalid_options_are_rejected(declare, options):
    with pytest.raises(ConfigurationError, match="keep"):
        declare("tests.invalid", **options)(lambda: None)
