"""The audit log list describes the target of each action."""

import pytest
from django.test import Client

from django_pgbroker import (
    cancel_group,
    open_breaker,
    open_group,
    pause_queue,
    quarantine_job_type,
    send_signal,
)
from tests import factories
from tests.admin.pages import list_url

pytestmark = pytest.mark.django_db


def list_targets(browser: Client) -> list[str]:
    listed = browser.get(list_url("auditentry")).context["cl"]
    return [listed.model_admin.done_to(entry) for entry in listed.result_list]


def test_each_kind_of_target_is_named(operator: Client):
    factories.QueueFactory(name="mail")
    factories.BreakerFactory(name="resource:bank")
    factories.JobTypeFactory(name="shop.charge")
    open_group("daily")

    pause_queue("mail", actor="ada", reason="maintenance")
    open_breaker("resource:bank", actor="ada", reason="maintenance")
    quarantine_job_type("shop.charge", actor="ada", reason="it charges twice")
    send_signal("paid-order-7", actor="ada")
    cancel_group("daily", actor="ada", reason="wrong data")

    assert list_targets(operator) == [
        "run group daily",
        "signal paid-order-7",
        "job type shop.charge",
        "circuit breaker resource:bank",
        "queue mail",
    ]
