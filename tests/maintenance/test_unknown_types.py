"""Test parking jobs whose type no worker knows, and unparking them when a worker does."""

import logging

from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.maintenance.waiting_jobs import UnknownTypeParker
from django_pgbroker.registry import JobType, registry
from django_pgbroker.store.unknown_types import park_unknown_jobs
from tests.maintenance.connections import stopped_in_mid_statement


def test_only_jobs_of_unknown_type_are_parked(gateway, rows):
    queue, known, unknown = rows.queue(), rows.job_type("a.known"), rows.job_type("a.unknown")
    rows.worker(knows=[known])
    stays, goes = rows.job(queue, job_type_id=known), rows.job(queue, job_type_id=unknown)

    assert UnknownTypeParker().tick(gateway, batch=10).moved == 1

    assert rows.state_of(stays) is JobState.PENDING
    assert rows.state_of(goes) is JobState.PARKED
    assert rows.one("select parked_reason from pgbroker.job where id = %s", goes) == ParkedReason.UNKNOWN_TYPE


def test_nothing_is_parked_without_live_workers(gateway, rows):
    job = rows.job(rows.queue())
    rows.worker(knows=[], stopped_for=3600)
    assert UnknownTypeParker().tick(gateway, batch=10).moved == 0
    assert rows.state_of(job) is JobState.PENDING


def test_type_stays_known_for_a_minute_after_its_worker_stops(gateway, rows):
    job_type = rows.job_type()
    job = rows.job(rows.queue(), job_type_id=job_type)
    rows.worker(knows=[])
    stopped = rows.worker(knows=[job_type], stopped_for=30)
    assert UnknownTypeParker().tick(gateway, batch=10).moved == 0

    rows.run("update pgbroker.worker set stopped_at = now() - interval '61 s' where id = %s", stopped)

    assert UnknownTypeParker().tick(gateway, batch=10).moved == 1
    assert rows.state_of(job) is JobState.PARKED


def test_declared_type_is_not_parked_even_if_no_worker_serves_it(gateway, rows):
    job = rows.job(rows.queue(), job_type_id=rows.job_type("tests.left_out"))
    rows.worker(knows=[])
    declared = registry.register(JobType("tests.left_out", lambda: 1))
    try:
        assert UnknownTypeParker().tick(gateway, batch=10).moved == 0
    finally:
        registry.forget(declared.name)
    assert rows.state_of(job) is JobState.PENDING
    assert UnknownTypeParker().tick(gateway, batch=10).moved == 1


def test_jobs_are_unparked_in_place_when_a_worker_knows_their_type(gateway, rows):
    queue, job_type = rows.queue("letters"), rows.job_type()
    job = rows.job(queue, job_type_id=job_type)
    rows.worker(knows=[])
    UnknownTypeParker().tick(gateway, batch=10)
    order = rows.one("select claim_order from pgbroker.job")

    rows.worker(knows=[job_type])
    tick_result = UnknownTypeParker().tick(gateway, batch=10)

    assert rows.state_of(job) is JobState.PENDING
    assert tick_result.woken_queues == {"letters"}
    assert rows.gateway.connection.execute(
        "select claim_order, parked_on, parked_reason from pgbroker.job"
    ).fetchone() == (order, None, None)


def test_jobs_parked_for_another_reason_are_not_unparked(gateway, rows):
    job_type = rows.job_type()
    job = rows.job(rows.queue(), JobState.PARKED, job_type_id=job_type)
    rows.run("update pgbroker.job set parked_on = %s, parked_reason = %s", job_type, ParkedReason.LIMIT)
    rows.worker(knows=[job_type])
    assert UnknownTypeParker().tick(gateway, batch=10).moved == 0
    assert rows.state_of(job) is JobState.PARKED


def test_unknown_jobs_are_parked_in_batches(gateway, rows):
    queue, unknown = rows.queue(), rows.job_type("a.unknown")
    rows.worker(knows=[])
    for _ in range(5):
        rows.job(queue, job_type_id=unknown)
    tick_result = [UnknownTypeParker().tick(gateway, batch=2) for _ in range(3)]
    assert [(each.moved, each.has_more) for each in tick_result] == [(2, True), (2, True), (1, False)]


def test_job_being_claimed_is_skipped_without_waiting(gateway, other_gateway, rows):
    job = rows.job(rows.queue())
    rows.worker(knows=[])
    gateway.connection.execute("set lock_timeout = '100ms'")
    with other_gateway.transaction():
        other_gateway.connection.execute(
            "update pgbroker.job set state = 1, lease_token = 1, lease_expires_at = now() where id = %s", [job]
        )
        assert UnknownTypeParker().tick(gateway, batch=10).moved == 0
    assert UnknownTypeParker().tick(gateway, batch=10).moved == 0
    assert rows.state_of(job) is JobState.RUNNING


def test_job_claimed_after_snapshot_is_not_parked(gateway, rows):
    job = rows.job(rows.queue())
    rows.worker(knows=[])
    rows.worker(stopped_for=3600)  # the statement only reads the clock for stopped workers
    with stopped_in_mid_statement(rows, lambda: park_unknown_jobs(gateway, batch=10)) as answers:
        rows.run("update pgbroker.job set state = 1, lease_token = 1, lease_expires_at = now() where id = %s", job)
    assert answers == [[]]
    assert rows.state_of(job) is JobState.RUNNING


def test_parking_logs_warning_with_job_type_and_count(gateway, rows, caplog):
    rows.worker(knows=[])
    rows.job(rows.queue(), job_type_id=rows.job_type("a.unknown"))
    tick_result = UnknownTypeParker().tick(gateway, batch=10)
    with caplog.at_level(logging.WARNING, "django_pgbroker"):
        for report in tick_result.reports:
            report()
    assert caplog.records[0].fields == {"job_type": "a.unknown", "jobs": 1}
    assert caplog.records[0].levelname == "WARNING"
