"""Erasure finds a Django task by the names of its parameters."""

from django_pgbroker.models import Job
from tests.django_tasks_backend.api import task
from tests.personal_data.sample_data import erase


def welcome(order_id, user_id):
    pass


def test_positional_and_keyword_arguments_match(broker_database):
    send = task(welcome)
    send.enqueue(7, 42)
    send.enqueue(7, user_id=42)
    send.enqueue(42, 7)

    assert erase("--match", "user_id=42").json["rows"]["job"] == 2
    assert Job.objects.count() == 1
