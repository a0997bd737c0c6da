"""A form that is posted twice performs its action once."""

import json
import re
import threading

import pytest
from django.contrib.messages import get_messages
from django.db import connection
from django.test import Client

from django_pgbroker.admin.actions.buttons import TOKEN
from django_pgbroker.models import Job, RunGroup
from django_pgbroker.operations.actions import form_submissions
from django_pgbroker.signals import job_enqueued
from tests import factories
from tests.admin import schedules
from tests.admin.pages import detail_url, list_url
from tests.maintenance.connections import gateway, rows
from tests.maintenance.waiting import wait_until
from tests.operations.threads import in_thread

__all__ = ["gateway", "rows"]

pytestmark = pytest.mark.usefixtures("broker_database", "receipts")

ENQUEUE = f"{list_url('job')}enqueue/"
VALUES = {"job_type": "shop.send_receipt", "argument.order_id": "7"}


def token_in(response):
    return re.search(rf'name="{TOKEN}" value="(.+?)"', response.content.decode())[1]


def submit(client, url, values, token):
    """Post a form and return the links in its messages."""
    client.cookies.pop("messages", None)
    response = client.post(url, {**values, "confirmed": "1", **({TOKEN: token} if token else {})})
    assert response.status_code == 302
    return re.findall(r'href="(.+?)"', " ".join(map(str, get_messages(response.wsgi_request))))


def redrive_all():
    factories.ArchivedJobFactory(dead=True)
    return f"{list_url('deadletter')}redrive/", {"per_second": "1"}


FORMS = {
    "enqueue": lambda: (ENQUEUE, VALUES),
    "clone": lambda: (f"{list_url('archivedjob')}{factories.ArchivedJobFactory().pk}/clone/", VALUES),
    "bulk action": redrive_all,
    "reorder": lambda: (f"{list_url('queue')}{factories.QueueFactory().pk}/set/", {"ageing_seconds": "5"}),
    "run selected": lambda: (list_url("schedule"), {"action": "run_now", "_selected_action": schedules.make().pk}),
}


@pytest.mark.parametrize("form", FORMS)
def test_only_a_newly_opened_form_or_one_without_a_token_enqueues_again(operator, form):
    url, values = FORMS[form]()
    token = token_in(operator.post(url, values))

    assert submit(operator, url, values, token) == submit(operator, url, values, token)
    assert Job.objects.count() == 1

    for other in (token_in(operator.post(url, values)), None, None):
        submit(operator, url, values, other)
    assert Job.objects.count() == 4


@pytest.mark.parametrize("model", [Job, RunGroup])
def test_run_now_leads_to_the_same_job_or_run_group(operator, model):
    group = {"job": None, "arguments": None, "run_group": json.loads(schedules.GROUP)}
    pk = schedules.make(**group if model is RunGroup else {}).pk
    token = token_in(operator.get(detail_url("schedule", pk)))

    for _ in range(2):
        links = submit(operator, f"{list_url('schedule')}{pk}/run_now/", {}, token)
        assert links == [detail_url(model._meta.model_name, model.objects.get().pk)]


def test_a_backfill_runs_once(operator):
    url = f"{list_url('schedule')}{schedules.make().pk}/backfill/"
    token = token_in(operator.post(url))
    for _ in range(2):
        submit(operator, url, {"first": "2026-03-01 00:00", "last": "2026-03-03 00:00"}, token)

    assert Job.objects.count() == 2


def test_going_back_keeps_the_token_and_changed_values_enqueue_again(operator):
    assert token_in(operator.post(ENQUEUE, {**VALUES, TOKEN: "t"})) == "t"
    for order in "787":
        submit(operator, ENQUEUE, {**VALUES, "argument.order_id": order}, "t\0")

    assert Job.objects.count() == 2


def test_a_refused_form_can_be_sent_again(operator):
    values = {**VALUES, "queue": "later"}
    assert operator.post(ENQUEUE, {**values, "confirmed": "1", TOKEN: "t"}).context["form"].errors
    factories.QueueFactory(name="later")

    assert submit(operator, ENQUEUE, values, "t") == [detail_url("job", Job.objects.get().pk)]


@pytest.mark.parametrize("is_atomic", [False, True])
def test_concurrent_posts_lead_to_the_same_job(operator, rows, monkeypatch, is_atomic):
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", is_atomic)
    monkeypatch.setattr(form_submissions, "_WAIT_SECONDS", 60)
    other, has_seen_key, lock_keys = Client(), threading.Event(), form_submissions.lock_keys
    other.cookies["sessionid"] = operator.cookies["sessionid"].value

    def watch(*args):
        if holders := lock_keys(*args):
            has_seen_key.set()
        return holders

    def post_again(**_):
        job_enqueued.disconnect(post_again)
        thread.start()
        wait_until(lambda: has_seen_key.is_set() or rows.has_lock_waiter() or second, "the second post waits")

    monkeypatch.setattr(form_submissions, "lock_keys", watch)
    job_enqueued.connect(post_again)
    with in_thread(lambda: submit(other, ENQUEUE, VALUES, "t")) as (thread, second):
        first = submit(operator, ENQUEUE, VALUES, "t")

    assert first == second[0] == [detail_url("job", Job.objects.get().pk)]
