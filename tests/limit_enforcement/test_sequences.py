"""Jobs with the same sequence key run one at a time, in order."""

import json

import pytest

from django_pgbroker import JobState, cancel_job, enqueue_many, group, redrive_jobs, run_jobs_now
from django_pgbroker.domain.states import Outcome
from tests.limit_enforcement.claimers import ids

pytestmark = pytest.mark.oldest


@pytest.fixture
def apply(declare):
    return declare("tests.apply", sequence_key="{account_id}")(lambda account_id=1: None)


def test_jobs_of_a_key_run_in_order_whatever_their_priority(apply, connect):
    worker = connect()
    handles = [apply.using(priority=priority).enqueue() for priority in (0, 50, 100)]

    for handle in handles:
        assert worker.claim() == [handle.id]
        worker.finish()


def test_other_keys_and_other_tenants_do_not_wait(apply, connect):
    worker = connect()
    handles = enqueue_many([apply.s(1), apply.s(2), apply.using(tenant="acme").s(1), apply.s()])

    assert worker.claim() == ids(handles[:3])


def test_a_sequence_spans_job_types_and_queues(apply, declare, connect):
    undo = declare("tests.undo", sequence_key="{pk}", queue="other")(lambda pk: None)
    worker, other = connect(), connect("other")
    first, second = apply.enqueue(7), undo.enqueue(pk=7)

    assert other.claim() == []
    assert worker.claim() == [first.id]
    assert worker.finish() == ["other"]
    assert other.claim() == [second.id]


def test_the_key_is_held_while_a_job_waits_for_its_retry(apply, connect):
    worker = connect()
    first, second = apply.enqueue_many([{}] * 2)
    worker.claim()

    worker.finish(outcome=Outcome.FAILED, state=JobState.SCHEDULED)
    worker.sweep()
    assert worker.claim() == []

    run_jobs_now([first.id], actor="ada")
    assert worker.claim() == [first.id]
    worker.finish()
    assert worker.claim() == [second.id]


def test_a_cancelled_job_lets_the_next_one_run(apply, connect):
    worker = connect()
    first, second = apply.using(delay=3600).enqueue(), apply.enqueue()
    assert worker.claim() == []

    cancel_job(first.id, actor="ada")

    assert worker.sweep() == 1
    assert worker.claim() == [second.id]


def test_a_redriven_job_waits_for_the_running_one_and_then_goes_first(apply, connect):
    worker = connect()
    first, second, third = apply.enqueue_many([{}] * 3)
    worker.claim()
    worker.finish(outcome=Outcome.FAILED, state=JobState.DEAD)
    [running] = worker.poll()
    assert running.id == second.id

    redrive_jobs([first.id], actor="ada")
    assert worker.claim() == []

    worker.finish(running)
    assert worker.claim() == [first.id]
    worker.finish()
    assert worker.claim() == [third.id]


def test_a_sequence_also_obeys_the_limits_of_its_jobs(declare, connect):
    job = declare("tests.limited", sequence_key="{account_id}", concurrency=1)(lambda account_id: None)
    worker = connect()
    job.enqueue_many({"account_id": account} for account in (1, 2, 1, 2, 1, 2))

    order = {1: [], 2: []}
    while worker.claim():
        [claim] = worker.held
        order[json.loads(claim.arguments)["account_id"]].append(claim.id)
        worker.finish()

    assert [(len(each), each == sorted(each)) for each in order.values()] == [(3, True)] * 2


def test_a_groups_callback_does_not_hold_up_its_members(declare, run_until_empty):
    order = []

    @declare(sequence_key="only")
    def step(number):
        order.append(number)

    group(step.s(0), step.s(1), on_completed=step.s(2), on_failed=step.s(-1)).enqueue()

    run_until_empty()
    assert order == [0, 1, 2]


def test_a_job_that_waits_for_a_dependency_holds_up_its_sequence(apply, declare, connect):
    parent = declare("tests.parent", queue="other")(lambda: None)
    worker = connect()
    apply.using(depends_on=parent.enqueue()).enqueue()
    apply.enqueue()

    assert worker.claim() == []


def test_the_first_job_of_a_sequence_can_probe_a_circuit_breaker(declare, connect, gateway):
    job = declare("tests.guarded", sequence_key="only")(lambda: None)
    worker = connect()
    first, _ = job.enqueue_many([{}] * 2)
    queue_id = worker.poller.queue_id
    params = {"breaker_id": 0, "queue_id": queue_id, "job_type_ids": "{}", "batch": 2, "head": 10, "excluded": "{}"}

    assert gateway.fetch("choose_probes", params) == [(first.id, "default")]
    params = {"ids": f"{{{first.id}}}", "since": "2000-01-01", "queue_id": None, "is_overdue": False}
    assert gateway.fetch("find_probe_results", params) == [(first.id, "waiting")]
