"""Kill workers and RabbitMQ while messages flow. DRILL_MESSAGES sets their number."""

import os
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from itertools import batched

import pytest
from django.db import connection, transaction

from django_pgbroker import outbox
from django_pgbroker.conf import Settings
from tests.maintenance.waiting import wait_until
from tests.outbox.brokers import RabbitMQ

pytestmark = pytest.mark.drill

MESSAGES = int(os.environ.get("DRILL_MESSAGES", "100000"))
ROUNDS = 10
BROKER_KILLED_IN = (2, 6)
PATIENCE_SECONDS = 1800


def key_of(number):
    """A fifth of the messages have no key."""
    return number % 250 if number % 5 else None


def publish_round(numbers):
    with transaction.atomic():
        for batch in batched(numbers, 20):
            for number in batch:
                outbox.publish("orders", number, key=key_of(number))
            publish_and_roll_back(batch[-1])
    publish_and_roll_back(numbers[-1])


def publish_and_roll_back(number):
    with transaction.atomic():
        outbox.publish("orders", "rolled back", key=key_of(number))
        transaction.set_rollback(True)


def publish_slowly(published, may_commit):
    with transaction.atomic():
        outbox.publish("orders", "slow", key=1)
        published.set()
        may_commit.wait()
    connection.close()


@pytest.mark.expects_errors("DeliveryFailed")
def test_messages_survive_worker_and_broker_crashes(harness, settings, tmp_path):
    def count_delivered():
        return harness.one("select count(*) from pgbroker.archived_job")

    with ThreadPoolExecutor() as pool, RabbitMQ(tmp_path) as broker:
        broker.start()
        settings.PGBROKER = harness.settings = {
            "OUTBOX": {"orders": {"url": broker.url, "queue": "orders"}},
            "QUARANTINE_AFTER_DEATHS": Settings.quarantine_after_deaths,
            "QUARANTINE_TYPE_AFTER_DEATHS": Settings.quarantine_type_after_deaths,
        }
        workers = [harness.start_worker().wait_until_ready() for _ in range(2)]
        published, may_commit = threading.Event(), threading.Event()
        broker.callback(may_commit.set)
        slow = pool.submit(publish_slowly, published, may_commit)
        assert published.wait(60)

        for index, numbers in enumerate(batched(range(MESSAGES), MESSAGES // ROUNDS)):
            publish_round(numbers)
            wait_until(lambda first=numbers[0]: count_delivered() > first, "the round is in flight", PATIENCE_SECONDS)
            if index in BROKER_KILLED_IN:
                broker.kill()
                broker.start()
            else:
                workers.pop(0).kill()
                workers.append(harness.start_worker().wait_until_ready())
            if index == 1:
                may_commit.set()
                slow.result()
        harness.finish(PATIENCE_SECONDS)
        received = broker.take("orders")

    first_deliveries = list(dict.fromkeys(each.payload for each in received))
    assert set(first_deliveries) == {*range(MESSAGES), "slow"}
    assert len({(each.payload, each.properties["message_id"]) for each in received}) == MESSAGES + 1
    by_key = defaultdict(list)
    for number in first_deliveries:
        if number != "slow" and key_of(number) is not None:
            by_key[key_of(number)].append(number)
    assert [key for key, numbers in by_key.items() if numbers != sorted(numbers)] == []
    repeated = harness.one("select count(*) - count(distinct job_id) from pgbroker.execution")
    assert repeated, "No fault hit a message."
    print(f"{MESSAGES:,} messages, {repeated:,} retries, {len(received) - MESSAGES - 1:,} duplicates")  # noqa: T201
