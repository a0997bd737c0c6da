"""The job page, and the links between tags and the admin."""

import re
from datetime import timedelta
from html import unescape

import pytest
from django.contrib import admin
from django.contrib.auth.models import Group
from django.urls import path
from django.utils import timezone

from django_pgbroker import enqueue
from django_pgbroker.admin import JobAdmin, jobs_link
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Job
from tests import factories
from tests.admin import schedules
from tests.admin.pages import detail_url, list_url
from tests.admin.schedules import text_of
from tests.management.commands import jobs

site = admin.AdminSite(name="shop")
site.register(Job, JobAdmin)
site.register(Group, list_display=["name", jobs_link(site)], readonly_fields=[jobs_link(site)])
urlpatterns = [path("admin/", admin.site.urls), path("shop/", site.urls)]


def tag_links(page):
    return [unescape(url) for url in re.findall(r'href="([^"]+\?q=tag[^"]+)"', page)]


def test_payload_markers_are_hidden(operator):
    arguments = {"total": "1.50", "pgbroker.types": {"total": "decimal"}, "pgbroker.file": "big.json"}
    job = factories.ArchivedJobFactory(
        arguments=arguments, result={"pgbroker.value": "2.50", "pgbroker.types": "decimal"}
    )
    page = text_of(operator, detail_url("archivedjob", job.pk))

    assert all(text in page for text in ("1.50", "2.50", "big.json"))
    assert not re.search(r"pgbroker\.(types|value|file)", page)


def test_every_traceback_is_escaped_and_needs_permission(operator, staff_with):
    job = factories.JobFactory()
    for attempt in (1, 2):
        factories.ExecutionFactory(failed=True, job_id=job.pk, attempt=attempt, traceback=f"<frame-{attempt}>")
    url = detail_url("job", job.pk)

    assert re.findall(r"&lt;frame-(\d)", text_of(operator, url)) == ["2", "1"]
    assert "frame-" not in text_of(staff_with("view_job"), url)


@pytest.mark.parametrize(("state", "leads"), [(JobState.COMPLETED, False), (JobState.CANCELLED, True)])
def test_a_completed_job_has_its_old_traceback_in_its_history(operator, state, leads):
    job = factories.ArchivedJobFactory(state=state)
    factories.ExecutionFactory(failed=True, job_id=job.pk, traceback="old-frame")

    for page in (text_of(operator, detail_url("archivedjob", job.pk)), jobs("show", str(job.pk)).out):
        assert (page.index("old-frame") < page.index("Timeline")) is leads


@pytest.mark.parametrize(
    ("before", "action", "after"),
    [
        ("job", "cancel", "archivedjob"),
        ("archivedjob", "retry", "job"),
        ("deadletter", "redrive", "job"),
        ("deadletter", "discard", "archivedjob"),
    ],
)
def test_action_and_old_url_redirect_to_the_jobs_current_page(operator, before, action, after):
    job = factories.JobFactory() if before == "job" else factories.ArchivedJobFactory(dead=True)
    response = operator.post(f"{list_url(before)}{job.pk}/{action}/", {"confirmed": "1", "reason": "test"})

    assert response.url == operator.get(detail_url(before, job.pk)).url == detail_url(after, job.pk)


def test_action_redirects_to_the_list_if_the_job_is_no_longer_viewable(staff_with):
    url = f"{list_url('deadletter')}{factories.ArchivedJobFactory(dead=True).pk}/retry/"

    assert staff_with("view_deadletter", "retry_job").post(url).url == list_url("deadletter")


@pytest.mark.parametrize("state", [JobState.DEAD, JobState.CANCELLED, JobState.EXPIRED, JobState.SCHEDULED])
def test_one_button_puts_a_job_back(operator, staff_with, state):
    if state.is_finished:
        model, job, expected = "archivedjob", factories.ArchivedJobFactory(state=state), "redrive"
    else:
        model, job, expected = "job", factories.JobFactory(scheduled=True), "run_now"

    for user, action in ((operator, expected), (staff_with(f"view_{model}", "retry_job"), "retry")):
        assert re.findall(r'/\d+/(retry|redrive|run_now)/"', text_of(user, detail_url(model, job.pk))) == [action]
        assert re.findall(r'<option value="(retry|redrive|run_now)"', text_of(user, list_url(model))) == [action]


@pytest.mark.parametrize("line", ["raise error", 'raise KeyError("no such shelf")'])
def test_an_error_is_shown_at_most_twice(operator, staff_with, line):
    error = {"error_class": "builtins.KeyError", "error_message": "no such shelf"}
    job = factories.ArchivedJobFactory(dead=True, attempt=3, created_at=timezone.now() - timedelta(hours=1), **error)
    for attempt in (1, 2, 3):
        traceback = f"Traceback:\n  {line}\nKeyError: no such shelf"
        last = factories.ExecutionFactory(failed=True, job_id=job.pk, attempt=attempt, traceback=traceback, **error)
    url = detail_url("deadletter", job.pk)

    for page in (
        text_of(operator, url),
        text_of(staff_with("view_deadletter"), url),
        text_of(operator, detail_url("execution", f"{job.pk}-{last.lease_token}")),
        jobs("show", str(job.pk)).out,
    ):
        assert page.count("no such shelf") in {1, 2}
        assert "builtins" not in page


@pytest.mark.urls(__name__)
def test_an_object_and_its_job_link_to_the_same_search(operator, receipts, broker_database):
    group = Group.objects.create(name="buyers")
    job = enqueue("shop.send_receipt", {"order_id": 1}, tags=group)

    for url in ("auth/group/", f"auth/group/{group.pk}/change/", f"django_pgbroker/job/{job.id}/change/"):
        assert tag_links(text_of(operator, f"/shop/{url}")) == [
            f"/shop/django_pgbroker/job/?q=tag%3Aauth.group%3A{group.pk}"
        ]
    assert tag_links(text_of(operator, "/shop/auth/group/add/")) == []


def test_editing_a_schedule_keeps_its_tags(operator, receipts, broker_database):
    schedule = schedules.make(tags=["nightly"])
    schedules.send(operator, f"{schedule.pk}/edit/", cron="5 5 * * *")
    schedule.refresh_from_db()

    assert (schedule.definition["cron"], schedule.definition["tags"]) == ("5 5 * * *", ["nightly"])
