"""The log, the stack and the timeline on a job's page."""

import re
from datetime import timedelta

import pytest
from django.test import Client
from django.utils import timezone

from django_pgbroker import cancel_job, redrive_jobs
from django_pgbroker.models import Worker
from tests import factories
from tests.admin.pages import detail_url, list_url
from tests.admin.schedules import text_of
from tests.management.commands import jobs


def stack_url(job):
    return f"{list_url('job')}{job.pk}/stack/"


def timeline(client, job, model="archivedjob"):
    page = text_of(client, detail_url(model, job.pk))
    return [re.sub("<.*?>", "", each) for each in re.findall(r'pgb-event">\s*<strong>(.*?)</strong>', page)]


@pytest.mark.parametrize("is_stack", [False, True])
def test_lines_are_escaped_and_need_permission(operator, staff_with, is_stack):
    job = factories.JobFactory(running=True)
    factories.JobLogFactory(job_id=job.pk, is_stack=is_stack, message="<b>marker", source="<i>", level='"><u>')
    factories.JobLogFactory(job_id=job.pk + 1, is_stack=is_stack, message="another job")
    url = detail_url("job", job.pk)

    for page in (text_of(operator, url), operator.get(url, headers={"X-Pgbroker-Refresh": "1"}).text):
        assert "&lt;b&gt;marker" in page
        assert not re.search("<b>marker|<i>|<u>|another job", page)
    assert "marker" not in text_of(staff_with("view_job"), url)


def test_the_page_has_only_the_newest_records(operator):
    job = factories.ArchivedJobFactory(dead=True)
    for number in range(1, 41):
        factories.JobLogFactory(job_id=job.pk, number=number, message=f"record-{number}-".ljust(10_000, "x"))
    page = text_of(operator, detail_url("deadletter", job.pk))

    assert re.findall(r"record-(\d+)-", page) == [str(number) for number in range(21, 41)]
    assert f"pgbroker_jobs logs {job.pk}" in page


def test_the_button_asks_the_jobs_worker_once(operator):
    job, waiting = factories.JobFactory(running=True), factories.JobFactory()
    assert stack_url(job) in text_of(operator, detail_url("job", job.pk))
    assert stack_url(waiting) not in text_of(operator, detail_url("job", waiting.pk))

    for each in (job, job, waiting):
        assert operator.post(stack_url(each)).url == detail_url("job", each.pk)
    assert Worker.objects.get().stack_tokens == [job.lease_token]


def test_the_button_needs_a_post_and_permission(operator, staff_with):
    job = factories.JobFactory(running=True)

    assert operator.get(stack_url(job)).status_code == 405
    assert "login" in Client().post(stack_url(job)).url
    for permission in ("view_job", "view_execution"):
        assert staff_with(permission).post(stack_url(job)).status_code == 403
    assert Worker.objects.get().stack_tokens is None


def test_the_commands_say_why_there_is_nothing_to_print():
    job = factories.JobFactory()

    assert (jobs("stack", str(job.pk)).status, jobs("logs", "987654321").status) == (5, 5)
    empty = jobs("logs", str(job.pk))
    assert (empty.status, empty.out, bool(empty.error)) == (0, "", True)
    assert jobs("logs", str(job.pk), "--follow", "--json").status == 2


def test_the_timeline_orders_attempts_and_actions(operator, staff_with):
    now = timezone.now()
    job = factories.ArchivedJobFactory(dead=True, created_at=now - timedelta(hours=1))
    for attempt in (1, 2):
        started = now - timedelta(minutes=30 - attempt * 10)
        factories.ExecutionFactory(failed=True, job_id=job.pk, attempt=attempt, leased_at=started)
    factories.AuditEntryFactory(
        action="job.run_now", target={"jobs": [job.pk]}, occurred_at=now - timedelta(minutes=15)
    )
    redrive_jobs([job.pk], actor="ada")
    cancel_job(job.pk, actor="bob", reason="ordered twice")

    expected = ["Finished", "Cancel", "Redrive", "attempt 2", "Run now", "attempt 1", "Enqueued"]
    assert timeline(operator, job) == expected
    table = jobs("show", str(job.pk)).out.partition("Timeline:\n")[2].partition("\n\n")[0]
    assert [row.split("\t")[1] for row in table.splitlines()[1:]] == expected
    assert timeline(staff_with("view_archivedjob"), job) == ["Finished", "Enqueued"]
