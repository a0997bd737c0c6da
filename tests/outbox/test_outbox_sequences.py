"""Consecutive messages of one key are claimed together, and still delivered one after another."""

import pytest

from django_pgbroker import outbox, set_limit
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Execution, Job
from django_pgbroker.worker.handlers.chunk import split_into_chunks
from django_pgbroker.worker.handlers.executor import Executor
from django_pgbroker.worker.handlers.interruption import Interruptible
from django_pgbroker.worker.handlers.link import HandlerHeartbeats
from tests.limit_enforcement.claimers import ids, keys_of
from tests.limit_enforcement.conftest import connect, gateway, rows
from tests.worker.links import FakeLink

__all__ = ["connect", "gateway", "rows"]


@pytest.fixture
def worker(endpoint, connect):
    return connect("outbox")


def publish(*payloads, key="a"):
    return [outbox.publish("orders", payload, key=key) for payload in payloads]


def execute(worker, claims):
    return Executor(worker.session.directory, 1000, FakeLink(), HandlerHeartbeats()).execute_chunk(
        claims, Interruptible()
    )


def deliver(worker, claims):
    """Run one call of the handler, acknowledge it, and return the claims of the same poll cycle."""
    return worker.poll(results=execute(worker, claims), keys=keys_of(claims))


def test_a_key_needs_one_poll_cycle_per_batch(worker, endpoint):
    publish(*range(25))

    claims, sizes = worker.poll(), []
    while claims:
        sizes.append(len(claims))
        claims = deliver(worker, claims)

    assert sizes == [10, 10, 5]
    assert endpoint.payloads == list(range(25))
    assert not Job.objects.exists()


def test_another_worker_gets_no_message_of_a_key_whose_batch_is_running(worker, connect):
    publish(*range(12))
    first, *_ = claims = worker.poll()
    worker.finish(first)

    assert len(claims) == 10
    assert connect("outbox").claim() == []


def test_messages_after_a_failure_are_not_sent_and_keep_their_attempts(worker, endpoint):
    endpoint.respond = lambda request: request.reply(503 if request.payload == "a2" else 200)
    _, failing, *waiting = publish("a1", "a2", "a3", "a4")
    publish("b1", "b2", "b3", key="b")

    assert deliver(worker, worker.poll()) == []

    assert endpoint.payloads == ["a1", "b1", "a2", "b2", "b3"]
    assert dict(Job.objects.values_list("id", "attempt")) == {failing.id: 1, **dict.fromkeys(ids(waiting), 0)}
    assert not Execution.objects.filter(job_id__in=ids(waiting)).exists()


def test_a_message_is_not_sent_if_the_previous_one_is_missing_from_the_call(worker, endpoint):
    publish(1, 2, 3)
    _, *followers = worker.poll()

    assert [each.outcome for each in execute(worker, followers)] == [Outcome.RELEASED] * 2
    assert endpoint.payloads == []


@pytest.mark.parametrize(
    "change", ["state = 2, available_at = now() + interval '1 hour'", "lapses = 1", "expires_at = now()"]
)
def test_a_batch_ends_before_a_message_that_cannot_run(worker, rows, change):
    first, second, third, _ = publish(1, 2, 3, 4)
    rows.run(f"update pgbroker.job set {change} where id = %s", third.id)

    assert ids(worker.poll() or worker.poll()) == [first.id, second.id]


def test_a_batch_ends_before_a_locked_message(worker, gateway):
    first, second, _ = publish(1, 2, 3)

    with gateway.transaction():
        gateway.connection.execute("select from pgbroker.job where id = %s for update", [second.id])
        assert ids(worker.poll()) == [first.id]


def test_a_retry_is_claimed_alone(worker):
    first, *_ = publish(1, 2, 3)
    head, *followers = worker.poll()
    worker.finish(*followers, outcome=Outcome.RELEASED, state=JobState.PENDING)
    worker.finish(head, outcome=Outcome.FAILED, state=JobState.PENDING)

    assert worker.claim() == [first.id]


def test_a_limit_still_applies_to_each_message(worker):
    set_limit("queue:outbox", concurrency=2, actor="ada")
    first, *_ = publish(1, 2, 3)

    assert ids(worker.poll()) == [first.id]


def test_the_messages_of_a_key_share_a_call(worker):
    for number in range(6):
        for key in "abc":
            publish(number, key=key)

    chunks = list(split_into_chunks(worker.poll(), 10))

    assert [(len(chunk), len(keys_of(chunk))) for chunk in chunks] == [(6, 1)] * 3
    assert all(ids(chunk) == sorted(ids(chunk)) for chunk in chunks)
