"""Test Reclaimer, which recovers jobs with expired leases and quarantines jobs that crash workers."""

import logging

from django_pgbroker.domain.attempt_results import WORKER_LOST
from django_pgbroker.domain.failures.fingerprint import fingerprint_without_exception
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.maintenance.reclaim import Reclaimer
from django_pgbroker.registry import JobType, registry
from tests.messages import mentions, numbers_in


def test_only_jobs_with_expired_lease_are_reclaimed(gateway, rows, caplog):
    queue = rows.queue()
    expired = rows.job(queue, JobState.RUNNING, lease_in=-1, attempt=1)
    held = rows.job(queue, JobState.RUNNING, lease_in=60, attempt=1)

    tick_result = Reclaimer().tick(gateway, batch=10)

    assert tick_result.moved == 1
    assert rows.state_of(expired) in {JobState.PENDING, JobState.SCHEDULED}
    assert rows.state_of(held) is JobState.RUNNING
    with caplog.at_level(logging.WARNING, "django_pgbroker"):
        for report in tick_result.reports:
            report()
    (record,) = caplog.records
    assert record.event == "lease.expired"
    assert record.fields["job"] == expired


def test_job_with_exhausted_attempts_becomes_dead_letter(gateway, rows):
    job = rows.job(rows.queue(), JobState.RUNNING, lease_in=-1, attempt=3, max_attempts=3)
    Reclaimer().tick(gateway, batch=10)
    assert rows.state_of(job) is JobState.DEAD


def test_the_interval_is_a_setting(settings):
    settings.PGBROKER = {"RECLAIM_INTERVAL_SECONDS": 2}
    assert Reclaimer().interval_seconds == 2


def test_job_that_crashes_workers_too_often_is_quarantined(gateway, rows, settings):
    settings.PGBROKER = {"QUARANTINE_AFTER_DEATHS": 2, "QUARANTINE_TYPE_AFTER_DEATHS": None}
    job = rows.job(rows.queue(), JobState.RUNNING, lease_in=-1, attempt=2, max_attempts=9)
    rows.run("update pgbroker.job set deaths = 1")
    Reclaimer().tick(gateway, batch=10)
    assert rows.state_of(job) is JobState.PARKED
    found = rows.gateway.connection.execute(
        "select parked_reason, parked_on = -fingerprint, deaths from pgbroker.job, pgbroker.execution"
    ).fetchone()
    assert found == (ParkedReason.QUARANTINE, True, 2)


def test_lost_job_is_parked_only_if_its_error_is_quarantined(gateway, rows):
    queue = rows.queue()
    jobs = [
        rows.job(queue, JobState.RUNNING, job_type_id=rows.job_type(name), lease_in=-1, attempt=1)
        for name in ("shop.send_receipt", "shop.other")
    ]
    quarantine(rows, fingerprint_without_exception(WORKER_LOST, "shop.send_receipt"))
    Reclaimer().tick(gateway, batch=10)
    assert [rows.state_of(job) for job in jobs] == [JobState.PARKED, JobState.SCHEDULED]
    assert rows.one("select parked_on = -fingerprint from pgbroker.job, pgbroker.error_group where state = 4")
    reason = rows.one("select reason from pgbroker.execution where job_id = %s", jobs[0])
    assert mentions(reason, f"{fingerprint_without_exception(WORKER_LOST, 'shop.send_receipt'):016x}")


def quarantine(rows, fingerprint):
    rows.run(
        "insert into pgbroker.error_group (fingerprint, error_class, first_seen_at, last_seen_at, last_job_id,"
        " quarantined_at) values (%s, 'any', now(), now(), 1, now())",
        fingerprint,
    )


def test_quarantine_after_option_sets_crash_limit(gateway, rows):
    job = rows.job(rows.queue(), JobState.RUNNING, job_type_id=rows.job_type("tests.deadly"), lease_in=-1, attempt=1)
    declared = registry.register(JobType("tests.deadly", lambda: 1, quarantine_after=1))
    try:
        Reclaimer().tick(gateway, batch=10)
    finally:
        registry.forget(declared.name)
    assert rows.state_of(job) is JobState.PARKED


def test_jobs_lost_together_count_once_towards_type_quarantine(gateway, rows, settings, caplog):
    settings.PGBROKER = {"QUARANTINE_TYPE_AFTER_DEATHS": 2}
    queue = rows.queue()
    jobs = [rows.job(queue, JobState.RUNNING, lease_in=-1, attempt=1) for _ in range(5)]
    Reclaimer().tick(gateway, batch=10)
    assert rows.one("select death_count from pgbroker.job_type") == 1

    rows.run(
        "update pgbroker.job set state = 1, lease_token = id, leased_at = now(), started_at = now(),"
        " lease_expires_at = now()"
    )
    tick_result = Reclaimer().tick(gateway, batch=10)
    assert tick_result.moved == len(jobs)
    assert tick_result.breakers_changed
    row = rows.gateway.connection.execute(
        "select quarantined_at is not null, quarantined_by, quarantine_reason from pgbroker.job_type"
    ).fetchone()
    assert (*row[:2], set(numbers_in(row[2]))) == (True, "pgbroker", {2, 3600})
    assert rows.one("select action || source from pgbroker.audit_entry") == "job_type.quarantineduty"
    with caplog.at_level(logging.ERROR, "django_pgbroker"):
        for report in tick_result.reports:
            report()
    assert [record.event for record in caplog.records] == ["job_type.quarantined"]


def test_reclaim_does_not_wait_for_locked_job_type(gateway, other_gateway, rows, settings):
    settings.PGBROKER = {"QUARANTINE_TYPE_AFTER_DEATHS": 2}
    job = rows.job(rows.queue(), JobState.RUNNING, lease_in=-1, attempt=1)
    gateway.connection.execute("set lock_timeout = '2s'")
    with other_gateway.transaction():
        other_gateway.connection.execute("select from pgbroker.job_type for no key update")
        assert Reclaimer().tick(gateway, batch=10).moved == 1
    assert rows.state_of(job) is JobState.SCHEDULED
    assert rows.one("select death_count from pgbroker.job_type") == 0


def test_crashes_outside_window_do_not_add_up(gateway, rows, settings):
    settings.PGBROKER = {"QUARANTINE_TYPE_AFTER_DEATHS": 2}
    rows.job(rows.queue(), JobState.RUNNING, lease_in=-1, attempt=1)
    rows.run("update pgbroker.job_type set death_count = 1, deaths_since = now() - interval '61 min'")
    Reclaimer().tick(gateway, batch=10)
    assert rows.one("select death_count from pgbroker.job_type") == 1
    assert rows.one("select quarantined_at from pgbroker.job_type") is None


def test_unstarted_jobs_do_not_count_as_crashes(gateway, rows):
    rows.job(rows.queue(), JobState.RUNNING, lease_in=-1, attempt=1)
    rows.run("update pgbroker.job set started_at = null")
    Reclaimer().tick(gateway, batch=10)
    assert rows.one("select death_count from pgbroker.job_type") == 0
