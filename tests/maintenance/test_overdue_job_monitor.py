"""Test reclaiming jobs that run long past their timeout while their lease is still being renewed."""

import logging

import pytest

from django_pgbroker.domain.attempt_results import TIMED_OUT
from django_pgbroker.domain.failures.fingerprint import fingerprint_without_exception
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.maintenance.reclaim import OverdueJobMonitor
from django_pgbroker.runtime.signal_sender import flush_signals
from django_pgbroker.signals import job_failed, job_retried

MARGIN_SECONDS = 10 + 30  # the default grace period plus the margin that a worker may need


@pytest.fixture
def run_since(rows):
    def run_since(seconds, timeout=60, **columns):
        job = rows.job(rows.queue(), JobState.RUNNING, lease_in=600, attempt=1, **columns)
        rows.run(
            "update pgbroker.job set timeout_seconds = %s, started_at = pgbroker.clock() - %s * interval '1 second' "
            "where id = %s",
            timeout,
            seconds,
            job,
        )
        return job

    return run_since


def test_job_far_past_timeout_is_reclaimed_despite_valid_lease(gateway, rows, run_since, caplog):
    overdue, in_time = run_since(60 + MARGIN_SECONDS + 5), run_since(60 + MARGIN_SECONDS - 25)
    endless = run_since(10**6, timeout=None)

    tick_result = OverdueJobMonitor().tick(gateway, batch=10)

    assert tick_result.moved == 1
    assert rows.state_of(overdue) is JobState.SCHEDULED
    assert rows.state_of(in_time) is rows.state_of(endless) is JobState.RUNNING
    assert rows.one("select outcome from pgbroker.execution where job_id = %s", overdue) == Outcome.TIMED_OUT
    with caplog.at_level(logging.ERROR, "django_pgbroker"):
        for report in tick_result.reports:
            report()
    (record,) = caplog.records
    assert (record.event, record.fields["job"]) == ("job.overdue", overdue)


def test_overdue_job_is_left_alone_with_debug_because_it_may_be_in_a_debugger(gateway, rows, run_since, settings):
    settings.DEBUG = True
    job = run_since(10_000)
    assert OverdueJobMonitor().tick(gateway, batch=10).reports == ()
    assert rows.state_of(job) is JobState.RUNNING


def test_reclaim_invalidates_lease_token(gateway, rows, run_since):
    job = run_since(10_000)
    token = rows.one("select lease_token from pgbroker.job where id = %s", job)
    OverdueJobMonitor().tick(gateway, batch=10)
    assert rows.one("select count(*) from pgbroker.job where lease_token = %s", token) == 0


def test_overdue_last_attempt_becomes_dead_letter(gateway, rows, run_since):
    job = run_since(10_000, max_attempts=1)
    OverdueJobMonitor().tick(gateway, batch=10)
    assert rows.state_of(job) is JobState.DEAD
    assert rows.one("select outcome from pgbroker.execution") == Outcome.TIMED_OUT
    assert rows.one("select reason from pgbroker.archived_job")


def test_overdue_job_is_only_logged_once_if_reclaiming_is_disabled(gateway, rows, run_since, settings, caplog):
    settings.PGBROKER = {"TAKE_BACK_OVERDUE": False}
    job = run_since(10_000)
    task = OverdueJobMonitor()
    with caplog.at_level(logging.ERROR, "django_pgbroker"):
        for _ in range(3):
            for report in task.tick(gateway, batch=10).reports:
                report()
    assert [record.fields["job"] for record in caplog.records] == [job]
    assert rows.state_of(job) is JobState.RUNNING


def test_job_is_parked_if_its_timeout_error_is_quarantined(gateway, rows, run_since):
    job = run_since(10_000)
    rows.run(
        "insert into pgbroker.error_group (fingerprint, error_class, first_seen_at, last_seen_at, last_job_id,"
        " quarantined_at) values (%s, 'any', now(), now(), 1, now())",
        fingerprint_without_exception(TIMED_OUT, "shop.send_receipt"),
    )
    received = []

    def receive(signal, **_):
        received.append(signal)

    job_failed.connect(receive), job_retried.connect(receive)
    try:
        for report in OverdueJobMonitor().tick(gateway, batch=10).reports:
            report()
        assert flush_signals(60)
    finally:
        job_failed.disconnect(receive), job_retried.disconnect(receive)
    assert rows.state_of(job) is JobState.PARKED
    assert rows.one("select parked_on = -fingerprint from pgbroker.job, pgbroker.execution")
    assert received == [job_failed]
