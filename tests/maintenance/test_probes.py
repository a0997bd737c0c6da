"""Which jobs are let through a breaker on trial, and how long they have for it."""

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


def test_only_a_job_that_a_live_worker_would_take_becomes_a_probe(scene, rows):
    scene.rows.job(rows.queue("nightly"), job_type_id=scene.type)
    rows.job(scene.serve("paused"), job_type_id=scene.type)
    rows.run("update pgbroker.queue set paused_at = now() where name = 'paused'")
    served = scene.job()
    assert scene.half_open() == served


@pytest.mark.parametrize("column", ["stopped_at", "draining_at"])
def test_a_worker_that_ends_takes_no_probe(scene, rows, column):
    scene.job()
    scene.open()
    scene.make_due()
    rows.run(f"update pgbroker.worker set {column} = now()")
    scene.tick()
    assert (scene.state, scene.probes) == (BreakerState.HALF_OPEN, [])


def test_a_job_of_a_type_that_the_workers_of_its_queue_do_not_know_is_no_probe_of_the_queue(scene, rows):
    other = rows.job_type("shop.other")
    rows.run("update pgbroker.worker set job_type_ids = array[%s]::bigint[]", scene.type)
    rows.job(scene.queue, job_type_id=other)
    known = scene.job()
    guard = scene.guard("default")
    scene.set_state(guard, BreakerState.HALF_OPEN)
    scene.tick()
    assert scene.probes_of(guard) == [known]


def test_a_probe_that_nobody_takes_is_replaced_from_the_next_queue_and_every_queue_has_its_turn(scene, rows):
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


def test_a_probe_that_runs_long_is_waited_for(scene, rows):
    probe = scene.job()
    scene.half_open()
    rows.run("update pgbroker.job set state = 1, lease_token = 1, lease_expires_at = now() where id = %s", probe)
    scene.pass_time()
    scene.tick()
    assert scene.probes == [probe]


def test_no_job_becomes_a_probe_that_another_open_breaker_guards(scene, rows):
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


def test_breakers_that_guard_the_same_jobs_agree_on_one(scene):
    jobs = [scene.job() for _ in range(3)]
    guard = scene.guard("default")
    scene.set_state(scene.id, BreakerState.HALF_OPEN)
    scene.set_state(guard, BreakerState.HALF_OPEN)
    for _ in range(2):
        scene.tick()
    assert scene.probes == scene.probes_of(guard)
    assert len(scene.probes) == 1
    assert set(scene.probes) <= set(jobs)


def test_jobs_that_nobody_would_claim_do_not_hide_a_probe(scene, rows):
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


def test_a_probe_that_is_dropped_gives_its_attempt_back_and_one_that_failed_has_spent_it(scene, rows):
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


def test_what_was_parked_by_a_quarantine_is_tried_once_its_type_is_released(scene, rows):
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
