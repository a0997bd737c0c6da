"""Delivery by real worker processes."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import connection, transaction

from django_pgbroker import move_jobs, outbox
from tests.fault_injection.conftest import harness
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import LONG_LEASE, SHORT_LEASE

__all__ = ["harness"]

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def worker_settings(harness, endpoint, settings):
    harness.settings = {"OUTBOX": settings.PGBROKER["OUTBOX"], **LONG_LEASE}


def publish_elsewhere(payload, key):
    def publish():
        outbox.publish("orders", payload, key=key)
        connection.close()

    with ThreadPoolExecutor() as pool:
        pool.submit(publish).result()


def test_a_slow_transaction_is_neither_skipped_nor_waited_for(harness, endpoint):
    harness.start_worker().wait_until_ready()
    for key in (None, "a"):
        for commits in (False, True):
            endpoint.payloads.clear()
            with transaction.atomic():
                outbox.publish("orders", "slow", key=key)
                publish_elsewhere("fast", key)
                wait_until(lambda: endpoint.payloads, "the later message arrives")
                transaction.set_rollback(not commits)
            wait_until(lambda: not harness.one("select count(*) from pgbroker.job"), "the outbox is empty")
            assert endpoint.payloads == (["fast", "slow"] if commits else ["fast"])


def test_two_workers_keep_each_key_in_order(harness, endpoint):
    for worker in [harness.start_worker(), harness.start_worker()]:
        worker.wait_until_ready()
    messages = [[key, number] for key in range(10) for number in range(35)]
    with transaction.atomic():
        for message in messages:
            outbox.publish("orders", message, key=message[0])
    harness.finish()
    assert sorted(endpoint.payloads, key=lambda message: message[0]) == messages


def test_a_killed_workers_message_is_sent_again_before_the_next(harness, endpoint):
    harness.settings |= SHORT_LEASE | {"QUARANTINE_AFTER_DEATHS": 1}
    killed = threading.Event()
    endpoint.respond = lambda request: killed.wait(60) and request.reply()
    for number in (1, 2):
        outbox.publish("orders", number, key="a")
    worker = harness.start_worker()
    wait_until(lambda: endpoint.ids, "the first message is in flight")
    worker.kill()
    killed.set()

    harness.start_worker()
    harness.finish()

    assert endpoint.payloads == [1, 1, 2]
    assert endpoint.ids[0] == endpoint.ids[1]


def test_the_breaker_closes_although_the_oldest_message_keeps_failing(harness, endpoint):
    endpoint.respond = lambda request: request.reply(503)
    for number in range(10):
        outbox.publish("orders", number)
    harness.start_worker()
    wait_until(lambda: harness.one("select state from pgbroker.breaker"), "the breaker opens")

    endpoint.respond = lambda request: request.reply(200 if request.payload else 400)

    wait_until(lambda: harness.one("select count(*) from pgbroker.job") == 1, "the other messages are delivered")


def test_a_message_stays_in_the_queue_that_its_worker_polls(harness, endpoint):
    worker = harness.start_worker("--types", "pgbroker.outbox.orders").wait_until_ready()
    with transaction.atomic():
        handle = outbox.publish("orders", "hello")
        assert move_jobs(handle.id, "default", actor="ops").refused == 1
    handle.wait(60)
    assert (endpoint.payloads, worker.is_alive) == (["hello"], True)


@pytest.mark.expects_errors("job.dead")
def test_rejected_messages_do_not_open_the_breaker(harness, endpoint):
    endpoint.respond = lambda request: request.reply(request.payload)
    for status in [400, 422] * 10:
        outbox.publish("orders", status)
    harness.start_worker()
    wait_until(lambda: harness.one("select count(distinct job_id) from pgbroker.execution") == 20, "each is rejected")

    outbox.publish("orders", 200).wait(60)

    assert harness.one("select count(*) from pgbroker.breaker_change") == 0
