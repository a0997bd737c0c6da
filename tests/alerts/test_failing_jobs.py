"""Alerts about errors that keep failing while their jobs are retried."""

import json

import pytest

import django_pgbroker as broker
from django_pgbroker.domain.records import ErrorRecord
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.runner import CHECKS
from django_pgbroker.store.acknowledge import acknowledge_jobs
from tests.alerts.project import FAULT
from tests.maintenance.test_error_groups import aggregate, redrive
from tests.messages import mentions
from tests.store.jobs import JobRows, result

pytestmark = pytest.mark.oldest


@pytest.fixture
def jobs(site, rows):
    site.add_worker()
    return JobRows(rows)


@pytest.fixture
def attempt(site, jobs, gateway):
    """Run every waiting job once. A failed job is then scheduled an hour ahead."""

    def attempt(outcome=Outcome.FAILED, next_state=JobState.SCHEDULED, fingerprint=FAULT, only=None):
        site.rows.run(
            "update pgbroker.job set state = 0, available_at = created_at, max_attempts = 60"
            " where id = coalesce(%s, id)",
            only,
        )
        error = ErrorRecord("builtins.NameError", "name 'ordr' is not defined", "Traceback 1", fingerprint)
        fields = {} if outcome is Outcome.COMPLETED else {"error": error, "delay_seconds": 3_600}
        results = [result(claim, outcome, next_state, **fields) for claim in jobs.claim(gateway, 100)]
        assert not any(acknowledge_jobs(gateway, results))
        aggregate(gateway)

    return attempt


def fail_for(site, attempt, minutes, *arguments, **options):
    """Fail once a minute, and return the emails."""
    emails = []
    for _ in range(minutes + 1):
        attempt(*arguments, **options)
        emails += site.check()
        site.advance(minutes=1)
    return emails


def settle(site, minutes=3):
    """Return the emails after the problems have stayed as they are for a while."""
    emails = site.check()
    site.advance(minutes=minutes)
    return emails + site.check()


@pytest.mark.parametrize("outcome", [Outcome.FAILED, Outcome.TIMED_OUT, Outcome.LOST])
def test_an_error_that_keeps_failing_alerts_once_and_its_end_is_reported(site, jobs, attempt, outcome):
    for _ in range(50):
        jobs.job()
    [email] = fail_for(site, attempt, 5, outcome)
    assert mentions(email.subject, "NameError", "shop.send_receipt")
    assert mentions(email.body, "50 jobs", "Traceback 1", "ordr", f"pgbroker_errors mute {FAULT:016x}")
    assert "builtins" not in email.body

    site.advance(hours=3)
    assert fail_for(site, attempt, 1, outcome) + settle(site, minutes=50) == []

    attempt(Outcome.COMPLETED, JobState.COMPLETED)
    [email] = settle(site)
    assert mentions(email.subject, "Resolved", "NameError")
    assert settle(site, minutes=120) == []


def test_a_brief_outage_sends_nothing_even_if_the_retry_comes_late(site, jobs, attempt):
    for _ in range(2):
        jobs.job()
        assert fail_for(site, attempt, 3) + settle(site, minutes=30) == []
        attempt(Outcome.COMPLETED, JobState.COMPLETED)
        assert settle(site) == []


def test_an_error_that_a_retry_always_heals_sends_nothing(site, jobs, attempt):
    for _ in range(6):
        jobs.job()
        assert fail_for(site, attempt, 1) == []
        attempt(Outcome.COMPLETED, JobState.COMPLETED)


def test_a_stream_of_new_jobs_does_not_hide_the_old_ones(site, jobs, attempt):
    emails = []
    for _ in range(6):
        jobs.job()
        emails += fail_for(site, attempt, 0)
    assert len(emails) == 1


def test_the_alert_also_counts_the_jobs_that_wait_for_a_later_retry(site, jobs, attempt, gateway):
    first, *_ = (jobs.job() for _ in range(3))
    attempt()
    attempt()
    site.advance(minutes=5)
    attempt(only=first)
    [email] = site.check()
    assert mentions(email.body, "3 jobs", f"Job {first}")


def test_a_job_behind_many_delayed_jobs_is_found(site, jobs, attempt):
    jobs.job()
    attempt()
    site.advance(minutes=10)
    attempt()
    jobs.fill(600, JobState.SCHEDULED)
    assert len(site.check()) == 1


def test_errors_that_take_turns_alert_once_each(site, jobs, attempt):
    jobs.job()
    emails = [each for number in range(12) for each in fail_for(site, attempt, 0, fingerprint=1 + number % 2)]
    assert len(emails) == 2


def test_dead_letters_follow_the_retries_and_the_error_ends_with_them(site, jobs, attempt, gateway):
    job_id = jobs.job()
    fail_for(site, attempt, 5)
    [email] = fail_for(site, attempt, 0, next_state=JobState.DEAD)
    assert "dead letter" in email.subject
    assert settle(site, minutes=30) == []

    redrive(gateway, [job_id])
    assert fail_for(site, attempt, 1) + settle(site) == []
    attempt(Outcome.COMPLETED, JobState.COMPLETED)
    [email] = settle(site)
    assert email.body.count("Resolved") == 1


def test_an_error_that_was_reported_for_its_dead_letters_is_not_reported_again(site, jobs, attempt):
    job_id = jobs.job()
    attempt()
    site.fail()
    assert len(site.check()) == 1
    assert fail_for(site, attempt, 6) == []
    assert jobs.live(job_id)


def test_a_muted_or_excluded_error_sends_nothing(site, jobs, attempt):
    jobs.job()
    site.configure(exclude=["failing_jobs"])
    assert fail_for(site, attempt, 5) == []
    site.configure()
    broker.mute_error(FAULT, actor="ann")
    assert settle(site) == []
    broker.unmute_error(FAULT, actor="ann")
    assert len(site.check()) == 1
    broker.mute_error(FAULT, actor="ann")
    assert settle(site) == []


@pytest.mark.parametrize("is_old", [False, True])
def test_status_and_the_doctor_show_the_error(site, jobs, attempt, gateway, is_old):
    jobs.job()
    attempt()
    if is_old:
        site.advance(days=2)
        attempt()
    [problem] = json.loads(site.command("pgbroker_status", "--json"))["problems"]
    assert (problem["kind"], problem["command"]) == ("failing_jobs", f"pgbroker_errors show {FAULT:016x}")
    assert "NameError" in site.command("pgbroker_status")
    finding = CHECKS["problems"](CheckContext("default", gateway))
    assert (finding.level, "NameError" in finding.summary) == (Level.NOTICE, True)

    attempt(Outcome.COMPLETED, JobState.COMPLETED)
    assert json.loads(site.command("pgbroker_status", "--json"))["problems"] == []
