"""Test how a half-open circuit breaker chooses and replaces its probe jobs."""

import pytest

from django_pgbroker import DeliveryFailed, MessageRejected
from django_pgbroker.domain.failures.breakers import BreakerState, CircuitBreaker
from django_pgbroker.domain.failures.classification import name_class
from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.failures.quarantine import quarantine_job_type, release_job_type
from tests.maintenance.breaker_harness import FAILED, BreakerHarness


@pytest.fixture
def harness(gateway, rows):
    return BreakerHarness(gateway, rows)


def test_probe_must_be_claimable_by_a_live_worker(harness, rows):
    harness.rows.job(rows.queue("nightly"), job_type_id=harness.type)
    rows.job(harness.serve("paused"), job_type_id=harness.type)
    rows.run("update pgbroker.queue set paused_at = now() where name = 'paused'")
    served = harness.job()
    assert harness.half_open() == served


@pytest.mark.parametrize("column", ["stopped_at", "draining_at"])
def test_no_probe_is_chosen_for_stopped_or_draining_worker(harness, rows, column):
    harness.job()
    harness.open()
    harness.make_due()
    rows.run(f"update pgbroker.worker set {column} = now()")
    harness.tick()
    assert (harness.state, harness.probes) == (BreakerState.HALF_OPEN, [])


def test_queue_probe_must_have_type_known_to_its_workers(harness, rows):
    other = rows.job_type("shop.other")
    rows.run("update pgbroker.worker set job_type_ids = array[%s]::bigint[]", harness.type)
    rows.job(harness.queue, job_type_id=other)
    known = harness.job()
    guard = harness.guard("default")
    harness.set_state(guard, BreakerState.HALF_OPEN)
    harness.tick()
    assert harness.probes_of(guard) == [known]


def test_unclaimed_probe_is_replaced_round_robin_across_queues(harness, rows):
    first, second = harness.job(), harness.job()
    others = [rows.job(harness.serve(name), job_type_id=harness.type) for name in ("b", "c")]
    assert harness.half_open() == first
    harness.tick()
    assert harness.probes == [first]
    for expected in (*others, first):
        harness.pass_time()
        harness.tick()
        assert harness.probes == [expected]
        harness.tick()
        assert harness.probes == [expected]
    assert rows.state_of(second) is JobState.PARKED


def test_long_running_probe_is_not_replaced(harness, rows):
    probe = harness.job()
    harness.half_open()
    rows.run("update pgbroker.job set state = 1, lease_token = 1, lease_expires_at = now() where id = %s", probe)
    harness.pass_time()
    harness.tick()
    assert harness.probes == [probe]


def test_job_behind_another_open_breaker_is_not_a_probe(harness, rows):
    harness.job()
    guard = harness.guard("default")
    harness.set_state(guard, BreakerState.OPEN)
    harness.open()
    harness.make_due()
    harness.tick()
    assert (harness.state, harness.probes) == (BreakerState.HALF_OPEN, [])
    free = rows.job(harness.serve("mail"), job_type_id=harness.type)
    harness.tick()
    assert harness.probes == [free]


def test_overlapping_breakers_choose_same_probe(harness):
    jobs = [harness.job() for _ in range(3)]
    guard = harness.guard("default")
    harness.set_state(harness.id, BreakerState.HALF_OPEN)
    harness.set_state(guard, BreakerState.HALF_OPEN)
    for _ in range(2):
        harness.tick()
    assert harness.probes == harness.probes_of(guard)
    assert len(harness.probes) == 1
    assert set(harness.probes) <= set(jobs)


def test_unclaimable_jobs_do_not_hide_probe_candidate(harness, rows):
    bulk = harness.serve("bulk")
    rows.run(
        "insert into pgbroker.job (tenant_id, queue_id, job_type_id, state, created_at, available_at, claim_order,"
        " parked_reason, parked_on) select 1, %s, %s, 4, now(), now(), now() - n * interval '1 minute', 6, -%s::bigint"
        " from generate_series(1, 1500) as n",
        bulk, harness.type, harness.type,
    )  # fmt: skip
    rows.run("update pgbroker.queue set paused_at = now() where id = %s", bulk)
    waiting = rows.job(bulk, job_type_id=harness.type)
    job = harness.job(due_in=0)
    harness.open()
    harness.make_due()
    for _ in range(50):
        harness.tick()
    assert harness.probes == [job]
    assert rows.state_of(waiting) is JobState.PENDING


def test_extra_attempt_is_removed_from_dropped_probe_but_not_failed_one(harness, rows):
    harness.declare(CircuitBreaker(failures=2, probes=2))
    first, second = harness.job(), harness.job()
    harness.open()
    harness.make_due()
    attempts = "select array_agg(max_attempts order by id) from pgbroker.job"
    for _ in range(3):
        harness.tick()
        assert (harness.probes, rows.one(attempts)) == ([first, second], [4, 4])
        rows.run("update pgbroker.job set state = 2 where id = any(%s)", harness.probes)
        harness.tick()
        assert (harness.probes, rows.one(attempts)) == ([], [3, 3])
        rows.run("update pgbroker.job set state = 0")
    harness.tick()
    harness.execute(first, FAILED)
    harness.tick()
    assert (harness.state, rows.one(attempts)) == (BreakerState.OPEN, [4, 3])


def test_quarantined_job_becomes_probe_after_release(harness, rows):
    first, second = harness.job(), harness.job()
    harness.open()
    harness.make_due()
    quarantine_job_type("shop.charge", actor="ada")
    harness.tick()
    assert (harness.state, harness.probes) == (BreakerState.HALF_OPEN, [])

    release_job_type("shop.charge", actor="ada")
    harness.tick()

    assert harness.probes == [first]
    harness.complete(first)
    harness.tick()
    assert (harness.state, rows.state_of(second)) == (BreakerState.CLOSED, JobState.PENDING)


@pytest.mark.parametrize(
    ("error", "state"), [(MessageRejected, BreakerState.CLOSED), (DeliveryFailed, BreakerState.OPEN)]
)
def test_a_rejected_outbox_message_shows_that_the_destination_is_up(harness, rows, error, state):
    rows.run("update pgbroker.breaker set name = 'type:pgbroker.outbox.orders' where id = %s", harness.id)
    harness.job()
    harness.execute(harness.half_open(), FAILED)
    rows.run("update pgbroker.execution set error_class = %s", name_class(error))
    harness.tick()
    assert harness.state is state
