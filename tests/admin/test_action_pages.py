"""The buttons, confirmation pages and result messages of admin actions."""

import re
from collections.abc import Callable
from datetime import timedelta
from html.parser import HTMLParser
from typing import Any

import pytest
from django.contrib.auth import get_user_model
from django.core.management import call_command
from django.db import connection
from django.test import Client
from django.test.utils import CaptureQueriesContext
from django.utils import timezone

from django_pgbroker.admin.actions.matches import _describe_filter as describe_filter
from django_pgbroker.domain.actions import CANCEL_JOB
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, Queue, Worker
from django_pgbroker.operations.actions.job_matcher import Matches
from tests import factories
from tests.admin.action_urls import ACTION_URLS
from tests.admin.pages import detail_url, heading_of, levels_of, list_url, notices_in
from tests.admin.test_paging import archive
from tests.messages import mentions, numbers_in

pytestmark = [pytest.mark.django_db, pytest.mark.slow, pytest.mark.oldest]


def action_url(model: str, row: Any, action: str) -> str:
    return f"{list_url(model)}{row.pk}/{action}/"


def messages_of(page: Any) -> list[str]:
    return [str(message) for message in page.context["messages"]]


def act_on(browser: Client, model: str, rows: list[Any], action: str, **values: Any) -> Any:
    sent = {"action": action, "index": "0", "_selected_action": [row.pk for row in rows], **values}
    return browser.post(list_url(model), sent, follow=True)


def test_cancel_requires_a_reason_and_archives_the_job(operator: Client):
    job = factories.JobFactory(queue=factories.QueueFactory(name="mail"))

    confirmation = operator.post(action_url("job", job, "cancel"))
    without = operator.post(action_url("job", job, "cancel"), {"confirmed": "1", "reason": " "})
    assert mentions(confirmation.context["title"], job.pk)
    assert without.context["form"].has_error("reason", "required")
    assert Job.objects.exists()
    done = operator.post(action_url("job", job, "cancel"), {"confirmed": "1", "reason": "ordered twice"}, follow=True)

    assert numbers_in(notices_in(done.content.decode(), "success")) == [job.pk]
    assert mentions(ArchivedJob.objects.get().reason, "root", "ordered twice")


def test_cancelling_a_running_job_reports_the_request(operator: Client):
    job = factories.JobFactory(running=True)
    done = operator.post(action_url("job", job, "cancel"), {"confirmed": "1", "reason": "stuck"}, follow=True)
    assert levels_of(done) == ["success"]
    assert mentions(messages_of(done), 1, "running")
    assert "root: stuck" in done.content.decode()


def test_job_page_shows_its_audit_history(operator: Client, staff_with: Callable[..., Client]):
    job = factories.JobFactory(scheduled=True)
    values = {"confirmed": "1", "priority": "9", "reason": "vip <b>"}
    operator.post(action_url("job", job, "set_priority"), values)

    page = operator.get(detail_url("job", job.pk)).content.decode()

    [section] = [each for each in page.split("<section") if "pgb-timeline" in each]
    assert "root" in section
    assert "vip &lt;b&gt;" in section
    assert "vip" not in staff_with("view_job").get(detail_url("job", job.pk)).content.decode()


def test_extra_post_fields_cannot_change_columns(operator: Client):
    job = factories.JobFactory(running=True)
    forged = {"state": "10", "lease_token": "0", "attempt": "-1", "tenant": "9", "job_type": "other", "worker_id": ""}
    values = {"confirmed": "1", "reason": "x", **forged}
    before = Job.objects.values().get()

    operator.post(action_url("job", job, "cancel"), values)

    changed = {name: value for name, value in Job.objects.values().get().items() if value != before[name]}
    assert set(changed) == {"cancel_requested_at", "cancel_requested_by", "cancel_reason"}


def test_action_in_the_wrong_state_shows_a_warning(operator: Client):
    job = factories.JobFactory(running=True)
    page = operator.post(action_url("job", job, "run_now"), follow=True)
    [message] = messages_of(page)
    assert (levels_of(page), numbers_in(message)[:2]) == (["warning"], [1, job.pk])
    assert not AuditEntry.objects.exists()


def test_buttons_follow_the_state(operator: Client):
    def buttons(**fields: Any) -> set[str]:
        page = operator.get(detail_url("job", factories.JobFactory(**fields).pk)).content.decode()
        return set(re.findall(r'/change/|/job/\d+/(\w+)/"', page)) - {""}

    always = {"clone"}
    waiting = always | {"cancel", "set_priority", "move", "edit"}
    assert buttons() == waiting | {"postpone"}
    assert buttons(scheduled=True) == waiting | {"run_now", "postpone"}
    assert buttons(running=True) == always | {"cancel", "stack"}
    assert buttons(state=JobState.PARKED) == waiting | {"release"}


def test_action_on_a_finished_job_redirects_to_the_archive(operator: Client):
    archived = factories.ArchivedJobFactory()
    page = operator.post(action_url("job", archived, "cancel"), {"confirmed": "1", "reason": "x"}, follow=True)
    assert page.redirect_chain[-1][0] == detail_url("archivedjob", archived.pk)


def test_redrive_redirects_to_the_live_job(operator: Client):
    dead = factories.ArchivedJobFactory(dead=True)
    page = operator.post(action_url("deadletter", dead, "redrive"), {"confirmed": "1"}, follow=True)
    assert page.redirect_chain == [(detail_url("job", dead.pk), 302)]
    assert detail_url("job", dead.pk) in messages_of(page)[0]
    assert Job.objects.get().pk == dead.pk


def test_bulk_confirmation_lists_and_counts_the_selection(operator: Client):
    mail = factories.QueueFactory(name="mail")
    jobs = factories.JobFactory.create_batch(3, queue=mail)

    confirmation = act_on(operator, "job", jobs, "cancel")
    page = confirmation.content.decode()
    assert mentions(heading_of(page), 3, "mail")
    assert any(mentions(row, jobs[0].pk, "shop.send_receipt", "mail") for row in confirmation.context["choice"].rows)
    assert Job.objects.count() == 3
    done = act_on(operator, "job", jobs, "cancel", confirmed="1", reason="x")

    assert (levels_of(done), numbers_in(messages_of(done))) == (["success"], [3])
    assert not Job.objects.exists()


def test_single_selection_skips_confirmation_if_no_input_is_needed(operator: Client):
    one, two = factories.JobFactory.create_batch(2, scheduled=True)
    assert len(messages_of(act_on(operator, "job", [one], "run_now"))) == 1
    confirmation = act_on(operator, "job", [one, two], "run_now")
    assert mentions(confirmation.context["title"], 2, "default")
    assert {job.state for job in Job.objects.all()} == {JobState.PENDING, JobState.SCHEDULED}


def test_bulk_action_reports_refused_jobs_individually(operator: Client):
    scheduled, running = factories.JobFactory(scheduled=True), factories.JobFactory(running=True)
    done, refused = messages_of(act_on(operator, "job", [scheduled, running], "run_now", confirmed="1"))
    assert detail_url("job", scheduled.pk) in done
    assert numbers_in(refused)[:2] == [1, running.pk]


def test_long_selection_is_truncated(operator: Client):
    page = act_on(operator, "job", factories.JobFactory.create_batch(13), "cancel").content.decode()
    assert "and 3 more" in page


def test_empty_selection_shows_a_warning(operator: Client):
    factories.JobFactory()
    assert levels_of(act_on(operator, "job", [], "cancel")) == ["warning"]
    forged = {"action": "run_now", "index": "0", "_selected_action": ["x", "-1", "²"]}
    assert operator.post(list_url("job"), forged).status_code == 302


def test_action_on_all_matches_affects_exactly_the_filtered_jobs(operator: Client):
    mail, other = factories.QueueFactory(name="mail"), factories.QueueFactory(name="other")
    factories.JobFactory.create_batch(3, queue=mail, scheduled=True)
    factories.JobFactory(queue=mail)
    factories.JobFactory(queue=other, scheduled=True)
    address = f"{list_url('job')}run_now/?state={JobState.SCHEDULED.value}&queue={mail.pk}"

    confirmation = operator.post(address)
    assert mentions(confirmation.context["title"], 3, "mail")
    done = operator.post(address, {"confirmed": "1"}, follow=True)

    assert (levels_of(done), numbers_in(messages_of(done))) == (["success"], [3])
    assert [job.queue.name for job in Job.objects.filter(state=JobState.SCHEDULED)] == ["other"]
    assert done.redirect_chain == [(f"{list_url('job')}?state={JobState.SCHEDULED.value}&queue={mail.pk}", 302)]


def test_large_bulk_action_runs_as_a_background_job(operator: Client):
    factories.JobTypeFactory(name="pgbroker.change_jobs")
    archive(2_001, state=JobState.DEAD, error_class="E")
    address = f"{list_url('deadletter')}redrive/"

    confirmation = operator.post(address).context
    assert numbers_in(confirmation["title"]) == [2_001]
    assert confirmation["choice"].remark
    done = operator.post(address, {"confirmed": "1"}, follow=True)
    [message, warning] = messages_of(done)
    assert levels_of(done) == ["success", "warning"]
    assert "worker" in warning

    bulk = Job.objects.get()
    assert detail_url("job", bulk.pk) in message
    assert bulk.job_type.name == "pgbroker.change_jobs"


@pytest.mark.parametrize("query", ["", "?q=+"])
def test_unfiltered_list_has_no_actions_for_all_matches(operator: Client, query: str):
    job = factories.JobFactory()
    assert "pgb-menu" not in operator.get(list_url("job") + query).content.decode()
    assert "pgb-menu" in operator.get(f"{list_url('job')}?queue={job.queue_id}").content.decode()


@pytest.mark.parametrize("query", ["?queue=x", "?queue=99999", "?job_type=99999", "?state=x", "?queue=" + "9" * 30])
def test_invalid_filter_affects_no_job(operator: Client, query: str):
    factories.JobFactory(scheduled=True)
    operator.post(f"{list_url('job')}run_now/{query}", {"confirmed": "1"})
    assert Job.objects.get().state == JobState.SCHEDULED


def test_a_queue_is_paused_until_a_time_and_resumed(operator: Client):
    queue = factories.QueueFactory(name="mail")
    until = (timezone.now() + timedelta(hours=2)).strftime("%Y-%m-%dT%H:%M")
    past = operator.post(
        action_url("queue", queue, "pause"), {"confirmed": "1", "reason": "x", "until": "2020-01-01T00:00"}
    )
    assert list(past.context["form"].errors) == ["until"]

    operator.post(action_url("queue", queue, "pause"), {"confirmed": "1", "reason": "bank is down", "until": until})
    queue.refresh_from_db()
    assert (queue.paused_by, queue.pause_reason) == ("root", "bank is down")
    assert queue.resume_at.strftime("%Y-%m-%dT%H:%M") == until
    page = operator.post(action_url("queue", queue, "resume"), {"confirmed": "1"}, follow=True)

    assert levels_of(page) == ["success", "success"]
    assert not Queue.objects.get(pk=queue.pk).is_paused
    again = operator.post(action_url("queue", queue, "resume"), {"confirmed": "1"}, follow=True)
    assert levels_of(again) == ["warning"]


def test_changing_queue_ageing_enqueues_a_reorder_job(operator: Client):
    factories.QueueFactory(name="default")
    factories.JobTypeFactory(name="pgbroker.reorder_queue")
    job = factories.JobFactory(queue=factories.QueueFactory(name="mail"), priority=5)
    confirmation = operator.post(action_url("queue", job.queue, "set"))
    assert 'value="60"' in confirmation.content.decode()
    page = operator.post(action_url("queue", job.queue, "set"), {"confirmed": "1", "ageing_seconds": "30"}, follow=True)
    assert levels_of(page)[0] == "success"
    assert detail_url("job", Job.objects.latest("pk").pk) in messages_of(page)[0]


def test_control_commands_are_stored_for_the_worker(operator: Client):
    worker = factories.WorkerFactory(queues={"mail": 1, "reports": 1})
    operator.post(action_url("worker", worker, "resize"), {"confirmed": "1", "concurrency": "4"})
    operator.post(action_url("worker", worker, "pause_queue"), {"confirmed": "1", "queue": "mail"})
    forged = operator.post(action_url("worker", worker, "pause_queue"), {"confirmed": "1", "queue": "elsewhere"})
    operator.post(action_url("worker", worker, "drain"), {"confirmed": "1"})

    worker.refresh_from_db()
    assert (worker.ordered_concurrency, worker.paused_queues) == (4, ["mail"])
    assert worker.drain_requested_at is not None
    assert "queue" in forged.context["form"].errors
    page = operator.get(detail_url("worker", worker.pk)).content.decode()
    assert "/drain/" not in page
    assert "/stop/" in page


def test_control_command_for_a_stopped_worker_is_refused(operator: Client):
    worker = factories.WorkerFactory(stopped_at=timezone.now())
    page = operator.post(action_url("worker", worker, "drain"), {"confirmed": "1"}, follow=True)
    assert (levels_of(page), worker.name in messages_of(page)[0]) == (["error"], True)
    assert Worker.objects.get().drain_requested_at is None


@pytest.mark.urls("tests.admin.two_sites")
def test_actions_on_a_second_admin_site_use_its_urls(client: Client):
    job = factories.JobFactory(scheduled=True)
    page_of_job = f"/operations/django_pgbroker/job/{job.pk}/change/"
    user = get_user_model().objects.create_user("customer")
    client.force_login(user)
    refused = client.post(f"/operations/django_pgbroker/job/{job.pk}/run_now/")
    assert refused.url.startswith("/operations/login/")

    client.force_login(get_user_model().objects.create_superuser("root"))
    page = client.get(page_of_job).content.decode()
    assert f'action="/operations/django_pgbroker/job/{job.pk}/run_now/"' in page
    confirmation = client.post(f"/operations/django_pgbroker/job/{job.pk}/cancel/").content.decode()
    assert 'href="/operations/"' in confirmation
    assert 'href="/admin/' not in confirmation
    done = client.post(
        f"/operations/django_pgbroker/job/{job.pk}/run_now/", headers={"referer": "https://evil.example"}
    )

    assert done.url == page_of_job
    assert Job.objects.get().state == JobState.PENDING


def test_login_redirects_back_to_the_page_with_the_button(client: Client):
    job = factories.JobFactory()
    one = client.post(action_url("job", job, "cancel"))
    many = client.post(f"{list_url('job')}cancel/?queue={job.queue_id}")
    get_user_model().objects.create_superuser("root", password="x")
    places = []
    for response in (one, many):
        back = client.post(response.url, {"username": "root", "password": "x"}, follow=True)
        assert back.status_code == 200
        places.append(back.request["PATH_INFO"])
        client.logout()
    assert places == [detail_url("job", job.pk), list_url("job")]
    assert many.url.endswith(f"%3Fqueue%3D{job.queue_id}")


def test_inexact_count_is_described_as_a_lower_bound():
    chosen = JobFilter(queue="mail")
    for count, shown in ((5, [5]), (0, []), (2_001, [2_001])):
        description = describe_filter(chosen, Matches(count, is_exact=False), "job")
        assert numbers_in(description) == shown
        assert description != describe_filter(chosen, Matches(min(count, 2_000), is_exact=True), "job")
    assert mentions(describe_filter(chosen, Matches(1, is_exact=True), "job"), 1, "mail")


class InlineContentFinder(HTMLParser):
    """Collects the inline scripts and styles that a strict content security policy would block."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.blocked: list[str] = []
        self.feed(page)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        names = dict(attrs)
        self.blocked += [f"{tag} {name}" for name in names if name.startswith("on") or name == "style"]
        if tag == "style" or (tag == "script" and "src" not in names):
            self.blocked.append(tag)


def test_no_page_needs_inline_code_or_styles(operator: Client):
    job = factories.JobFactory(scheduled=True)
    pages = [
        operator.get(f"{list_url('job')}?queue={job.queue_id}"),
        operator.get(list_url("queue")),
        operator.get(detail_url("job", job.pk)),
        operator.post(action_url("job", job, "postpone")),
        operator.post(f"{list_url('job')}enqueue/"),
    ]
    for page in pages:
        # Django's own list without actions has an inline style, which it marks with the policy's nonce.
        own = page.content.decode().partition('id="content"')[2]
        assert own
        assert not InlineContentFinder(own).blocked


def test_buttons_are_identical_on_repeated_requests(operator: Client):
    address = detail_url("job", factories.JobFactory().pk)

    def buttons() -> list[str]:
        return re.findall(r"<button[^>]*>", operator.get(address).content.decode())

    first = buttons()
    for _ in range(3):
        assert buttons() == first
    assert 'class="pgb-button pgb-danger"' in " ".join(first)


def test_confirmation_page_makes_few_queries_and_no_unbounded_count(operator: Client):
    archive(300, state=JobState.DEAD, error_class="E")
    rows = list(ArchivedJob.objects.all()[:100])
    for go in (
        lambda: act_on(operator, "deadletter", rows, "discard"),
        lambda: operator.post(f"{list_url('deadletter')}discard/"),
        lambda: operator.post(action_url("deadletter", rows[0], "discard")),
    ):
        with CaptureQueriesContext(connection) as captured:
            assert go().status_code == 200
        assert len(captured) <= 16  # Django 5.2 prefetches run groups even if no job has one.
        assert not [
            each["sql"] for each in captured if re.search(r"count\(\*\) as|offset [1-9]", each["sql"], re.IGNORECASE)
        ]


def test_destructive_action_is_last_and_styled_as_dangerous(operator: Client):
    page = operator.get(detail_url("job", factories.JobFactory(scheduled=True).pk)).content.decode()
    assert re.findall(r'action="[^"]*/(\w+)/', page.partition('class="pgb-tools"')[2])[-1] == "cancel"
    assert CANCEL_JOB.tone == "danger"


def test_action_url_names_are_unique():
    assert len({address.url_name for address in ACTION_URLS}) == len(ACTION_URLS)


def test_system_checks_make_no_queries():
    class NoDatabase:
        def __call__(self, execute: Any, sql: str, *_: Any) -> Any:
            raise AssertionError(sql)

    with connection.execute_wrapper(NoDatabase()):
        call_command("check")
