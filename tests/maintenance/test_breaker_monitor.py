"""Test the circuit breaker maintenance task: probing, state changes, and parking and unparking jobs."""

import pytest

from django_pgbroker.domain.failures.breakers import BreakerState, CircuitBreaker, DeclaredBreaker
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.store.failures.breakers import Counts, declare_breakers, record_breaker_counts
from tests.maintenance.breaker_harness import FAILED, INTERRUPTED, LOST, SNOOZED, BreakerHarness
from tests.messages import mentions


@pytest.fixture
def harness(gateway, rows):
    return BreakerHarness(gateway, rows)


def test_open_breaker_parks_only_its_jobs(harness, rows):
    suspended, other = harness.job(), rows.job(harness.queue, job_type_id=rows.job_type("shop.other"))
    harness.open()
    harness.tick()
    assert rows.state_of(suspended) is JobState.PARKED
    assert rows.one("select parked_reason from pgbroker.job where id = %s", suspended) == ParkedReason.BREAKER
    assert rows.state_of(other) is JobState.PENDING


def test_due_breaker_half_opens_with_oldest_job_as_free_probe(harness, rows):
    first, second = harness.job(), harness.job()
    harness.open()
    harness.tick()
    assert harness.state is BreakerState.OPEN
    harness.make_due()
    tick_result = harness.tick()
    assert harness.state is BreakerState.HALF_OPEN
    assert harness.probes == [first]
    assert (rows.state_of(first), rows.state_of(second)) == (JobState.PENDING, JobState.PARKED)
    assert rows.one("select max_attempts from pgbroker.job where id = %s", first) == 4
    assert tick_result.breakers_changed
    assert tick_result.woken_queues == {"default"}


def test_completed_probe_closes_breaker_and_unparks_jobs(harness, rows):
    probe, other = harness.job(), harness.job()
    assert harness.half_open() == probe
    harness.complete(probe)
    tick_result = harness.tick()
    assert harness.state is BreakerState.CLOSED
    assert rows.state_of(other) is JobState.PENDING
    assert "default" in tick_result.woken_queues


@pytest.mark.parametrize("outcome", [FAILED, 3, LOST])
def test_failed_probe_reopens_breaker(harness, rows, outcome):
    probe = harness.job()
    harness.half_open()
    harness.execute(probe, outcome)
    harness.tick()
    assert harness.state is BreakerState.OPEN
    assert harness.probes == []
    assert rows.one("select probes_at > now() + interval '30 s' from pgbroker.breaker")
    assert mentions(rows.one("select change_reason from pgbroker.breaker"), probe)
    harness.tick()
    assert rows.state_of(probe) is JobState.PARKED


@pytest.mark.parametrize("outcome", [SNOOZED, INTERRUPTED])
def test_snoozed_or_interrupted_probe_keeps_breaker_half_open(harness, outcome):
    probe = harness.job()
    harness.half_open()
    harness.execute(probe, outcome)
    harness.tick()
    assert (harness.state, harness.probes) == (BreakerState.HALF_OPEN, [probe])


def test_deleted_or_rescheduled_probe_is_replaced(harness, rows):
    first, second, third = harness.job(), harness.job(), harness.job()
    assert harness.half_open() == first
    rows.run("delete from pgbroker.job where id = %s", first)
    harness.tick()
    assert harness.probes == [second]
    rows.run("update pgbroker.job set state = 2 where id = %s", second)
    harness.tick()
    assert harness.probes == [third]
    assert harness.state is BreakerState.HALF_OPEN


def test_next_job_becomes_probe_if_none_is_waiting(harness, rows):
    harness.open()
    harness.make_due()
    harness.tick()
    assert (harness.state, harness.probes) == (BreakerState.HALF_OPEN, [])
    job = harness.job()
    harness.tick()
    assert harness.probes == [job]
    assert rows.state_of(job) is JobState.PENDING


def test_breaker_closes_with_fewer_jobs_than_configured_probes(harness):
    harness.declare(CircuitBreaker(failures=2, probes=3))
    first, second = harness.job(), harness.job()
    harness.open()
    harness.make_due()
    harness.tick()
    assert harness.probes == [first, second]
    harness.complete(first)
    harness.tick()
    assert harness.state is BreakerState.HALF_OPEN
    harness.complete(second)
    harness.tick()
    assert harness.state is BreakerState.CLOSED


def test_manually_opened_breaker_stays_open(harness, rows):
    harness.open()
    rows.run("update pgbroker.breaker set probes_at = null")
    harness.job()
    harness.tick()
    assert harness.state is BreakerState.OPEN


def test_queue_breaker_leaves_jobs_pending_and_picks_a_probe(harness, rows, gateway):
    job = rows.job(harness.serve("mail"), job_type_id=harness.type)
    [stored] = declare_breakers(gateway, [DeclaredBreaker("queue:mail", CircuitBreaker(failures=1), queue="mail")])
    record_breaker_counts(gateway, {stored.id: Counts(1, 0)})
    harness.tick()
    assert rows.state_of(job) is JobState.PENDING
    rows.run("update pgbroker.breaker set probes_at = now() where queue_id is not null")
    harness.tick()
    assert rows.one("select probe_ids from pgbroker.breaker where id = %s", stored.id) == [job]
    harness.complete(job)
    assert harness.tick().woken_queues == {"mail"}
    assert rows.one("select state from pgbroker.breaker where id = %s", stored.id) == 0


def test_quarantined_type_is_parked_without_probe_until_released(harness, rows):
    job = harness.job()
    harness.open()
    rows.run("update pgbroker.job_type set quarantined_at = now() where id = %s", harness.type)
    harness.make_due()
    harness.tick()
    assert harness.probes == []
    assert rows.one("select parked_reason from pgbroker.job where id = %s", job) == ParkedReason.QUARANTINE
    rows.run("update pgbroker.job_type set quarantined_at = null")
    rows.run("update pgbroker.breaker set state = 0")
    assert harness.tick().woken_queues == {"default"}
    assert rows.state_of(job) is JobState.PENDING


def test_releasing_error_unparks_its_jobs_except_worker_crashes(harness, rows):
    by_error, by_death = harness.job(state=JobState.PARKED), harness.job(state=JobState.PARKED)
    for job, fingerprint, error in ((by_error, 7_000_000, "ValueError"), (by_death, 9_000_000, "WorkerLost")):
        rows.run(
            "insert into pgbroker.error_group (fingerprint, error_class, first_seen_at, last_seen_at, last_job_id,"
            " quarantined_at) values (%s, %s, now(), now(), %s, now())",
            fingerprint, f"django_pgbroker.{error}", job,
        )  # fmt: skip
        rows.run("update pgbroker.job set parked_reason = 5, parked_on = %s where id = %s", -fingerprint, job)
    assert harness.tick().moved == 0
    rows.run("update pgbroker.error_group set quarantined_at = null")
    harness.tick()
    assert (rows.state_of(by_error), rows.state_of(by_death)) == (JobState.PENDING, JobState.PARKED)


def test_jobs_are_not_unparked_if_no_live_worker_knows_their_type(harness, rows):
    job = harness.job(state=JobState.PARKED)
    rows.run("update pgbroker.job set parked_reason = 5, parked_on = -job_type_id")
    rows.run("update pgbroker.worker set stopped_at = now()")
    harness.tick()
    assert rows.state_of(job) is JobState.PARKED


def test_undeclared_breaker_is_closed_then_deleted_after_a_day(harness, rows):
    harness.open()
    rows.run("update pgbroker.breaker set declared_at = now() - interval '4 h'")
    harness.tick()
    assert harness.state is BreakerState.CLOSED
    rows.run("update pgbroker.breaker set declared_at = now() - interval '25 h'")
    harness.tick()
    assert rows.one("select count(*) from pgbroker.breaker") == 0
    assert rows.one("select count(*) from pgbroker.breaker_change") == 0


def test_state_change_is_logged_with_breaker_name(harness, caplog):
    harness.job()
    harness.open()
    harness.make_due()
    with caplog.at_level("INFO", logger="django_pgbroker"):
        for report in harness.tick().reports:
            report()
    [record] = caplog.records
    assert record.event == "breaker.half_opened"
    assert record.fields["breaker"] == "type:shop.charge"


def test_tick_processes_limited_breakers_and_sets_has_more(harness, rows):
    rows.run(
        "insert into pgbroker.breaker (name, failure_count, failure_share, window_seconds, open_seconds, probe_count,"
        " state, probes_at) select 'resource:' || n, 5, 0.5, 60, 60, 1, 1, now() from generate_series(1, 15) as n"
    )
    half_open = "select count(*) from pgbroker.breaker where state = 2"
    assert harness.tick().has_more
    assert rows.one(half_open) == 10
    harness.tick()
    assert rows.one(half_open) == 15
    assert not harness.tick().has_more


def test_unaffected_jobs_at_queue_head_do_not_slow_parking(harness, rows, monkeypatch):
    monkeypatch.setattr("django_pgbroker.store.failures.suspended_jobs._HEAD", 10)
    rows.job(harness.queue, job_type_id=rows.job_type("shop.other"), due_in=-1000)
    for _ in range(12):
        harness.job()
    harness.open()
    tick_result = harness.tick()
    assert (tick_result.moved, tick_result.has_more) == (9, True)
    assert (harness.tick().moved, harness.tick().has_more) == (3, False)
