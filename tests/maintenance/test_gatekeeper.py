"""Test the circuit breaker maintenance task: probing, state changes, and parking and unparking jobs."""

import pytest

from django_pgbroker.domain.failures.breaker_states import BreakerState
from django_pgbroker.domain.failures.breakers import CircuitBreaker, DeclaredBreaker
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.store.failures.breakers import Counts, declare_breakers, note_results
from tests.maintenance.breaker_scene import FAILED, INTERRUPTED, LOST, SNOOZED, Scene
from tests.messages import mentions


@pytest.fixture
def scene(gateway, rows):
    return Scene(gateway, rows)


def test_open_breaker_parks_only_its_jobs(scene, rows):
    barred, other = scene.job(), rows.job(scene.queue, job_type_id=rows.job_type("shop.other"))
    scene.open()
    scene.tick()
    assert rows.state_of(barred) is JobState.PARKED
    assert rows.one("select parked_reason from pgbroker.job where id = %s", barred) == ParkedReason.BREAKER
    assert rows.state_of(other) is JobState.PENDING


def test_due_breaker_half_opens_with_oldest_job_as_free_probe(scene, rows):
    first, second = scene.job(), scene.job()
    scene.open()
    scene.tick()
    assert scene.state is BreakerState.OPEN
    scene.make_due()
    swept = scene.tick()
    assert scene.state is BreakerState.HALF_OPEN
    assert scene.probes == [first]
    assert (rows.state_of(first), rows.state_of(second)) == (JobState.PENDING, JobState.PARKED)
    assert rows.one("select max_attempts from pgbroker.job where id = %s", first) == 4
    assert swept.has_gate_news
    assert swept.woken_queues == {"default"}


def test_completed_probe_closes_breaker_and_unparks_jobs(scene, rows):
    probe, other = scene.job(), scene.job()
    assert scene.half_open() == probe
    scene.complete(probe)
    swept = scene.tick()
    assert scene.state is BreakerState.CLOSED
    assert rows.state_of(other) is JobState.PENDING
    assert "default" in swept.woken_queues


@pytest.mark.parametrize("outcome", [FAILED, 3, LOST])
def test_failed_probe_reopens_breaker(scene, rows, outcome):
    probe = scene.job()
    scene.half_open()
    scene.execute(probe, outcome)
    scene.tick()
    assert scene.state is BreakerState.OPEN
    assert scene.probes == []
    assert rows.one("select probes_at > now() + interval '30 s' from pgbroker.breaker")
    assert mentions(rows.one("select change_reason from pgbroker.breaker"), probe)
    scene.tick()
    assert rows.state_of(probe) is JobState.PARKED


@pytest.mark.parametrize("outcome", [SNOOZED, INTERRUPTED])
def test_snoozed_or_interrupted_probe_keeps_breaker_half_open(scene, outcome):
    probe = scene.job()
    scene.half_open()
    scene.execute(probe, outcome)
    scene.tick()
    assert (scene.state, scene.probes) == (BreakerState.HALF_OPEN, [probe])


def test_deleted_or_rescheduled_probe_is_replaced(scene, rows):
    first, second, third = scene.job(), scene.job(), scene.job()
    assert scene.half_open() == first
    rows.run("delete from pgbroker.job where id = %s", first)
    scene.tick()
    assert scene.probes == [second]
    rows.run("update pgbroker.job set state = 2 where id = %s", second)
    scene.tick()
    assert scene.probes == [third]
    assert scene.state is BreakerState.HALF_OPEN


def test_next_job_becomes_probe_if_none_is_waiting(scene, rows):
    scene.open()
    scene.make_due()
    scene.tick()
    assert (scene.state, scene.probes) == (BreakerState.HALF_OPEN, [])
    job = scene.job()
    scene.tick()
    assert scene.probes == [job]
    assert rows.state_of(job) is JobState.PENDING


def test_breaker_closes_with_fewer_jobs_than_configured_probes(scene):
    scene.declare(CircuitBreaker(failures=2, probes=3))
    first, second = scene.job(), scene.job()
    scene.open()
    scene.make_due()
    scene.tick()
    assert scene.probes == [first, second]
    scene.complete(first)
    scene.tick()
    assert scene.state is BreakerState.HALF_OPEN
    scene.complete(second)
    scene.tick()
    assert scene.state is BreakerState.CLOSED


def test_manually_opened_breaker_stays_open(scene, rows):
    scene.open()
    rows.run("update pgbroker.breaker set probes_at = null")
    scene.job()
    scene.tick()
    assert scene.state is BreakerState.OPEN


def test_queue_breaker_leaves_jobs_pending_and_picks_a_probe(scene, rows, gateway):
    job = rows.job(scene.serve("mail"), job_type_id=scene.type)
    [stored] = declare_breakers(gateway, [DeclaredBreaker("queue:mail", CircuitBreaker(failures=1), queue="mail")])
    note_results(gateway, {stored.id: Counts(1, 0)})
    scene.tick()
    assert rows.state_of(job) is JobState.PENDING
    rows.run("update pgbroker.breaker set probes_at = now() where queue_id is not null")
    scene.tick()
    assert rows.one("select probe_ids from pgbroker.breaker where id = %s", stored.id) == [job]
    scene.complete(job)
    assert scene.tick().woken_queues == {"mail"}
    assert rows.one("select state from pgbroker.breaker where id = %s", stored.id) == 0


def test_quarantined_type_is_parked_without_probe_until_released(scene, rows):
    job = scene.job()
    scene.open()
    rows.run("update pgbroker.job_type set quarantined_at = now() where id = %s", scene.type)
    scene.make_due()
    scene.tick()
    assert scene.probes == []
    assert rows.one("select parked_reason from pgbroker.job where id = %s", job) == ParkedReason.QUARANTINE
    rows.run("update pgbroker.job_type set quarantined_at = null")
    rows.run("update pgbroker.breaker set state = 0")
    assert scene.tick().woken_queues == {"default"}
    assert rows.state_of(job) is JobState.PENDING


def test_releasing_error_unparks_its_jobs_except_worker_crashes(scene, rows):
    by_error, by_death = scene.job(state=JobState.PARKED), scene.job(state=JobState.PARKED)
    for job, fingerprint, error in ((by_error, 7_000_000, "ValueError"), (by_death, 9_000_000, "WorkerLost")):
        rows.run(
            "insert into pgbroker.error_group (fingerprint, error_class, first_seen_at, last_seen_at, last_job_id,"
            " quarantined_at) values (%s, %s, now(), now(), %s, now())",
            fingerprint, f"django_pgbroker.{error}", job,
        )  # fmt: skip
        rows.run("update pgbroker.job set parked_reason = 5, parked_on = %s where id = %s", -fingerprint, job)
    assert scene.tick().moved == 0
    rows.run("update pgbroker.error_group set quarantined_at = null")
    scene.tick()
    assert (rows.state_of(by_error), rows.state_of(by_death)) == (JobState.PENDING, JobState.PARKED)


def test_jobs_are_not_unparked_if_no_live_worker_knows_their_type(scene, rows):
    job = scene.job(state=JobState.PARKED)
    rows.run("update pgbroker.job set parked_reason = 5, parked_on = -job_type_id")
    rows.run("update pgbroker.worker set stopped_at = now()")
    scene.tick()
    assert rows.state_of(job) is JobState.PARKED


def test_undeclared_breaker_is_closed_then_deleted_after_a_day(scene, rows):
    scene.open()
    rows.run("update pgbroker.breaker set declared_at = now() - interval '4 h'")
    scene.tick()
    assert scene.state is BreakerState.CLOSED
    rows.run("update pgbroker.breaker set declared_at = now() - interval '25 h'")
    scene.tick()
    assert rows.one("select count(*) from pgbroker.breaker") == 0
    assert rows.one("select count(*) from pgbroker.breaker_change") == 0


def test_state_change_is_logged_with_breaker_name(scene, caplog):
    scene.job()
    scene.open()
    scene.make_due()
    with caplog.at_level("INFO", logger="django_pgbroker"):
        for report in scene.tick().reports:
            report()
    [record] = caplog.records
    assert record.event == "breaker.half_opened"
    assert record.fields["breaker"] == "type:shop.charge"


def test_tick_processes_limited_breakers_and_sets_has_more(scene, rows):
    rows.run(
        "insert into pgbroker.breaker (name, failure_count, failure_share, window_seconds, open_seconds, probe_count,"
        " state, probes_at) select 'resource:' || n, 5, 0.5, 60, 60, 1, 1, now() from generate_series(1, 15) as n"
    )
    half_open = "select count(*) from pgbroker.breaker where state = 2"
    assert scene.tick().has_more
    assert rows.one(half_open) == 10
    scene.tick()
    assert rows.one(half_open) == 15
    assert not scene.tick().has_more


def test_unaffected_jobs_at_queue_head_do_not_slow_parking(scene, rows, monkeypatch):
    monkeypatch.setattr("django_pgbroker.store.failures.barred_jobs._HEAD", 10)
    rows.job(scene.queue, job_type_id=rows.job_type("shop.other"), due_in=-1000)
    for _ in range(12):
        scene.job()
    scene.open()
    swept = scene.tick()
    assert (swept.moved, swept.has_more) == (9, True)
    assert (scene.tick().moved, scene.tick().has_more) == (3, False)
