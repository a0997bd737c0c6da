"""Call the functions and views that the manual's examples define."""

import threading
from importlib.util import find_spec
from wsgiref.simple_server import make_server

import pytest
from django.contrib.auth.models import Group, User
from django.core.handlers.wsgi import WSGIRequest

from django_pgbroker import JobState, outbox
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.testing import run_jobs
from tests.test_manual import run_page

__all__ = ["run_page"]


@pytest.mark.skipif(not find_spec("django.tasks"), reason="The example imports django.tasks.")
def test_reading_a_task_result(run_page, settings):
    settings.TASKS = {"default": {"BACKEND": "django_pgbroker.backend.PgBrokerBackend"}}
    settings.PGBROKER = {"DEFAULT_MAX_ATTEMPTS": 1}
    names = run_page("start/django-tasks.md")
    describe, succeeding, failing = names["describe"], names["result"].id, names["add"].enqueue(1, "a").id
    waiting = describe(succeeding)

    run_jobs(raise_errors=False)

    assert "5" in describe(succeeding)
    assert "TypeError" in describe(failing)
    assert waiting not in (describe(succeeding), describe(failing))


def test_staff_tenants(run_page):
    of_staff, user = run_page("advanced/tenants.md")["of_staff"], User.objects.get()
    assert of_staff(user) == "*"
    user.is_superuser = False
    for name in ("tenant:acme", "editors"):
        user.groups.create(name=name)
    try:
        assert of_staff(user) == ["acme"]
    finally:
        Group.objects.filter(user=user).delete()


@pytest.mark.records_messages
def test_outbox_test_passes(run_page):
    run_page("advanced/outbox.md")["OrderTests"]().test_message()


def test_webhook_receiver_accepts_only_signed_messages(run_page, settings, monkeypatch, rf):
    names, secret = run_page("advanced/outbox.md"), "whsec_" + "x" * 44
    run_jobs()
    monkeypatch.setenv("WEBHOOK_SECRET", secret)

    def receive(environ, start_response):
        start_response(f"{names['order_webhook'](WSGIRequest(environ)).status_code} Status", [])
        return []

    with make_server("127.0.0.1", 0, receive) as server:
        settings.PGBROKER = {"OUTBOX": {"orders": {"url": f"http://127.0.0.1:{server.server_port}/", "secret": secret}}}
        handle = outbox.publish("orders", {"order_id": 7})
        server.timeout = 30
        thread = threading.Thread(target=server.handle_request)
        thread.start()
        run_jobs()
        thread.join()

    assert handle.status() is JobState.COMPLETED
    assert names["order_webhook"](rf.post("/", {"order_id": 8}, "application/json")).status_code == 401
    [call] = names["Order"].objects.get_or_create.call_args_list
    assert call.kwargs["defaults"] == {"number": 7}


def test_keeping_only_failures(run_page):
    names = run_page("run/postgresql.md")
    names["warm_cache"].enqueue(7)

    run_jobs()

    assert not Job.objects.exists()
    assert not ArchivedJob.objects.exists()
