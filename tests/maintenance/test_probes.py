"""Test how a half-open circuit breaker chooses and replaces its probe jobs."""

import pytest

from django_pgbroker import DeliveryFailed, MessageRejected
from django_pgbroker.domain.failures.breaker_states import BreakerState
from django_pgbroker.domain.failures.breakers import CircuitBreaker
from django_pgbroker.domain.failures.error_classes import name_class
from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.failures.quarantine import quarantine_job_type, release_job_type
from tests.maintenance.breaker_scene import FAILED, Scene


@pytest.fixture
def scene(gateway, rows):
    return Scene(gateway, rows)


def test_probe_must_be_claimable_by_a_live_worker(scene, rows):
    scene.rows.job(rows.queue("nightly"), job_type_id=scene.type)
    rows.job(scene.serve("paused"), job_type_id=scene.type)
    rows.run("update pgbroker.queue set paused_at = now() where name = 'paused'")
    served = scene.job()
    assert scene.half_open() == served


@pytest.mark.parametrize("column", ["stopped_at", "draining_at"])
def test_no_probe_is_chosen_for_stopped_or_draining_worker(scene, rows, column):
    scene.job()
    scene.open()
    scene.make_due()
    rows.run(f"update pgbroker.worker set {column} = now()")
    scene.tick()
    assert (scene.state, scene.probes) == (BreakerState.HALF_OPEN, [])


def test_queue_probe_must_have_type_known_to_its_workers(scene, rows):
    other = rows.job_type("shop.other")
    rows.run("update pgbroker.worker set job_type_ids = array[%s]::bigint[]", scene.type)
    rows.job(scene.queue, job_type_id=other)
    known = scene.job()
    guard = scene.guard("default")
    scene.set_state(guard, BreakerState.HALF_OPEN)
    scene.tick()
    assert scene.probes_of(guard) == [known]


def test_unclaimed_probe_is_replaced_round_robin_across_queues(scene, rows):
    first, second = scene.job(), scene.job()
    others = [rows.job(scene.serve(name), job_type_id=scene.type) for name in ("b", "c")]
    assert scene.half_open() == first
    scene.tick()
    assert scene.probes == [first]
    for expected in (*others, first):
        scene.pass_time()
        scene.tick()
        assert scene.probes == [expected]
        scene.tick()
        assert scene.probes == [expected]
    assert rows.state_of(second) is JobState.PARKED


def test_long_running_probe_is_not_replaced(scene, rows):
    probe = scene.job()
    scene.half_open()
    rows.run("update pgbroker.job set state = 1, lease_token = 1, lease_expires_at = now() where id = %s", probe)
    scene.pass_time()
    scene.tick()
    assert scene.probes == [probe]


def test_job_behind_another_open_breaker_is_not_a_probe(scene, rows):
    scene.job()
    guard = scene.guard("default")
    scene.set_state(guard, BreakerState.OPEN)
    scene.open()
    scene.make_due()
    scene.tick()
    assert (scene.state, scene.probes) == (BreakerState.HALF_OPEN, [])
    free = rows.job(scene.serve("mail"), job_type_id=scene.type)
    scene.tick()
    assert scene.probes == [free]


def test_overlapping_breakers_choose_same_probe(scene):
    jobs = [scene.job() for _ in range(3)]
    guard = scene.guard("default")
    scene.set_state(scene.id, BreakerState.HALF_OPEN)
    scene.set_state(guard, BreakerState.HALF_OPEN)
    for _ in range(2):
        scene.tick()
    assert scene.probes == scene.probes_of(guard)
    assert len(scene.probes) == 1
    assert set(scene.probes) <= set(jobs)


def test_unclaimable_jobs_do_not_hide_probe_candidate(scene, rows):
    bulk = scene.serve("bulk")
    rows.run(
        "insert into pgbroker.job (tenant_id, queue_id, job_type_id, state, created_at, available_at, claim_order,"
        " parked_reason, parked_on) select 1, %s, %s, 4, now(), now(), now() - n * interval '1 minute', 6, -%s::bigint"
        " from generate_series(1, 1500) as n",
        bulk, scene.type, scene.type,
    )  # fmt: skip
    rows.run("update pgbroker.queue set paused_at = now() where id = %s", bulk)
    waiting = rows.job(bulk, job_type_id=scene.type)
    job = scene.job(due_in=0)
    scene.open()
    scene.make_due()
    for _ in range(50):
        scene.tick()
    assert scene.probes == [job]
    assert rows.state_of(waiting) is JobState.PENDING


def test_extra_attempt_is_removed_from_dropped_probe_but_not_failed_one(scene, rows):
    scene.declare(CircuitBreaker(failures=2, probes=2))
    first, second = scene.job(), scene.job()
    scene.open()
    scene.make_due()
    attempts = "select array_agg(max_attempts order by id) from pgbroker.job"
    for _ in range(3):
        scene.tick()
        assert (scene.probes, rows.one(attempts)) == ([first, second], [4, 4])
        rows.run("update pgbroker.job set state = 2 where id = any(%s)", scene.probes)
        scene.tick()
        assert (scene.probes, rows.one(attempts)) == ([], [3, 3])
        rows.run("update pgbroker.job set state = 0")
    scene.tick()
    scene.execute(first, FAILED)
    scene.tick()
    assert (scene.state, rows.one(attempts)) == (BreakerState.OPEN, [4, 3])


def test_quarantined_job_becomes_probe_after_release(scene, rows):
    first, second = scene.job(), scene.job()
    scene.open()
    scene.make_due()
    quarantine_job_type("shop.charge", actor="ada")
    scene.tick()
    assert (scene.state, scene.probes) == (BreakerState.HALF_OPEN, [])

    release_job_type("shop.charge", actor="ada")
    scene.tick()

    assert scene.probes == [first]
    scene.complete(first)
    scene.tick()
    assert (scene.state, rows.state_of(second)) == (BreakerState.CLOSED, JobState.PENDING)


@pytest.mark.parametrize(
    ("error", "state"), [(MessageRejected, BreakerState.CLOSED), (DeliveryFailed, BreakerState.OPEN)]
)
def test_a_rejected_outbox_message_shows_that_the_destination_is_up(scene, rows, error, state):
    rows.run("update pgbroker.breaker set name = 'type:pgbroker.outbox.orders' where id = %s", scene.id)
    scene.job()
    scene.execute(scene.half_open(), FAILED)
    rows.run("update pgbroker.execution set error_class = %s", name_class(error))
    scene.tick()
    assert scene.state is state
