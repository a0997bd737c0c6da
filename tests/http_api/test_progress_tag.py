"""The ``job_progress`` tag and the URL that it polls. tests/browser covers its script."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from asgiref.sync import async_to_sync
from django.db import connections, transaction
from django.utils.functional import SimpleLazyObject

from django_pgbroker import ConfigurationError, InvalidOption, run_group, tenant
from django_pgbroker.http import progress
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs
from tests.django_tasks_backend import functions
from tests.django_tasks_backend.api import BROKER, IMMEDIATE, task
from tests.http_api.api import bar, call, render

pytestmark = pytest.mark.django_db

urlpatterns = []


@pytest.fixture
def advance(monkeypatch):
    """Stop the tokens' clock, and return a function that moves it forward."""
    now = [time.time()]
    monkeypatch.setattr(progress, "time", SimpleNamespace(time=lambda: sum(now)))
    return now.append


def state_of(poll):
    return poll().json()["state"]


def in_other_connection(function):
    def run():
        try:
            return function()
        finally:
            connections.close_all()

    with ThreadPoolExecutor(1) as pool:
        return pool.submit(run).result(60)


@pytest.mark.parametrize("convert", [lambda handle: handle, lambda handle: handle.id, lambda handle: str(handle.id)])
def test_a_bar_follows_a_job_without_any_setting(add, settings, convert):
    settings.PGBROKER = {}
    poll = bar(convert(add.using(tenant="acme").enqueue(1)))
    assert poll().json() == {"state": "waiting", "is_finished": False, "progress": None}

    run_jobs()

    reported = {"done": 4, "total": 4, "stage": "adding", "percent": 100}
    assert poll().json() == {"state": "completed", "is_finished": True, "progress": reported}


def test_a_failure_shows_no_error(add):
    poll = bar(add.enqueue(-1))
    run_jobs(raise_errors=False)

    assert state_of(poll) == "failed"
    assert b"hunter2" not in poll().content


@pytest.mark.parametrize(("left", "state"), [(1, "completed"), (-1, "failed")])
def test_a_bar_follows_a_run_group(add, left, state):
    with run_group("sums") as group:
        for each in (1, left):
            add.using(group=group).enqueue(each)
    poll = bar(group)
    assert state_of(poll) == "waiting"

    run_jobs(raise_errors=False)

    assert (state_of(poll), poll().json()["progress"]["done"]) == (state, 2)


def test_a_bar_follows_a_task_result(settings, monkeypatch):
    monkeypatch.setattr(registry, "_by_name", dict(registry._by_name))
    settings.TASKS = {"default": {"BACKEND": BROKER}, "immediate": {"BACKEND": IMMEDIATE}}
    poll = bar(task(functions.add).enqueue(1))
    run_jobs()

    assert state_of(poll) == "completed"
    with pytest.raises(InvalidOption, match="immediate"):
        render(task(backend="immediate")(functions.add).enqueue(1))


def test_a_token_expires_and_cannot_be_changed(add, advance):
    first, second = (re.search(r"progress/([^:]+):([^\"]+)", render(add.enqueue(1))) for _ in range(2))
    for token in (f"{first[1]}:{second[2]}", "7", "%00:%ff"):
        assert call("GET", f"progress/{token}").code == "invalid_token"

    poll = bar(add.enqueue(1), "max_age=60")
    advance(59)
    assert poll().code is None
    advance(2)
    assert poll().code == "token_expired"


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("commits", "state"), [(True, "completed"), (False, "unknown")])
def test_an_uncommitted_job_waits_and_a_deleted_job_does_not(declare, advance, commits, state):
    ping = declare("tests.ping", keep="failures")(lambda: None)
    with transaction.atomic():
        poll = bar(ping.enqueue())
        advance(3_600)
        assert in_other_connection(lambda: state_of(poll)) == "waiting"
        transaction.set_rollback(not commits)
    run_jobs()

    assert state_of(poll) == state


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("keep", "is_dead_already", "seconds"), [("failures", True, 60), ("none", False, 86_400)])
def test_a_deleted_dead_letter_is_not_shown_as_completed(declare, advance, keep, is_dead_already, seconds):
    handle = declare("tests.fail", keep=keep, max_attempts=1)(lambda: 1 / 0).enqueue()
    if is_dead_already:
        run_jobs(raise_errors=False)
    poll = bar(handle, "max_age=1000000")
    run_jobs(raise_errors=False)
    with connections["default"].cursor() as cursor:
        cursor.execute("delete from pgbroker.archived_job")
    advance(seconds)

    assert state_of(poll) == "unknown"


def test_a_job_that_never_appears_is_given_up(advance):
    poll = bar(10**9)
    assert state_of(poll) == "waiting"

    advance(progress.GRACE_SECONDS + 1)

    assert poll().json() == {"state": "unknown", "is_finished": True, "progress": None}


def test_a_page_cannot_follow_the_job_of_another_tenant(add, settings):
    handle = add.using(tenant="acme").enqueue(1)
    run_jobs()
    settings.PGBROKER = {"TENANCY": True}

    for name, state in (("acme", "completed"), ("globex", "waiting")):
        with tenant(name):
            poll = bar(handle.id)
        assert state_of(poll) == state


def test_the_tag_works_in_an_async_view(add):
    async def view(handle):
        return bar(handle)

    poll = async_to_sync(view)(add.enqueue(1))
    run_jobs()

    assert state_of(poll) == "completed"


def test_inline_mode(add, settings, django_capture_on_commit_callbacks):
    settings.PGBROKER = {"INLINE": True}
    with django_capture_on_commit_callbacks(execute=True):
        poll = bar(add.enqueue(1))

    assert state_of(poll) == "completed"


def test_the_label_is_escaped_and_the_script_gets_the_nonce():
    html = render(1, "label=label", label='"><b>', csp_nonce=SimpleLazyObject(lambda: "n0nce"))

    assert 'aria-label="&quot;&gt;&lt;b&gt;"' in html
    assert 'nonce="n0nce"' in html
    assert "nonce" not in render(1)


@pytest.mark.parametrize("target", [None, "", "seven", True, 0, 2**63, [1], "13059144-7c1e-4b0a-9f3d-5e2a8c6b1d47"])
def test_an_invalid_target_is_refused(target):
    with pytest.raises(InvalidOption):
        render(target)


def test_missing_urls_are_explained(settings):
    settings.ROOT_URLCONF = __name__

    with pytest.raises(ConfigurationError, match="django_pgbroker.urls"):
        render(1)
