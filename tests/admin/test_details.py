"""The contents and links of the admin's detail pages."""

import re
from datetime import timedelta
from typing import Any

import pytest
from django.db import connection
from django.test import Client
from django.test.utils import CaptureQueriesContext
from django.utils import timezone

from django_pgbroker import cancel_job
from django_pgbroker.domain.failures.backoff import Linear
from django_pgbroker.domain.failures.retry_preview import describe_policy
from django_pgbroker.domain.internal_headers import RETRY_HEADER
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution, JobPayload, Queue
from tests import factories
from tests.admin.pages import MODELS, detail_url, list_url, make_row, sections_of, url_of
from tests.messages import mentions

pytestmark = pytest.mark.django_db


def read(browser: Client, model: str, row: Any) -> str:
    response = browser.get(url_of(model, row))
    assert response.status_code == 200
    return response.content.decode()


def test_a_job_shows_its_payload_its_lease_and_its_executions(operator: Client):
    job = factories.JobFactory(running=True, attempt=2)
    JobPayload.objects.filter(pk=job.pk).update(arguments={"order_id": 7, "note": "Grüße"}, correlation_id="abc-1")
    execution = factories.ExecutionFactory(failed=True, job_id=job.pk, attempt=1, worker=job.worker)

    page = read(operator, "job", job)

    assert "{\n  &quot;note&quot;: &quot;Grüße&quot;,\n  &quot;order_id&quot;: 7\n}" in page
    assert "abc-1" in page
    assert str(job.lease_token) in page
    assert url_of("execution", execution) in page
    assert url_of("worker", job.worker) in page
    assert url_of("queue", job.queue) in page
    assert re.search(r"<pre[^>]*>Traceback \(most recent call last\):\nValueError: no such order</pre>", page)


def test_job_and_dead_letter_show_their_retry_policy(operator: Client):
    kept = {RETRY_HEADER: {"kind": "linear", "step_seconds": 10, "jitter": 0}}
    job = factories.JobFactory(state=JobState.PENDING, attempt=1, max_attempts=4)
    JobPayload.objects.filter(pk=job.pk).update(headers=kept)
    page = read(operator, "job", job)
    policy = describe_policy(Linear(10, jitter=0))
    assert policy in page
    assert re.search(r"\b2\D+20 s\D+3\D+30 s<", page)

    dead = factories.ArchivedJobFactory(state=JobState.DEAD, headers=kept)
    assert policy in read(operator, "archivedjob", dead)


def test_running_job_shows_who_requested_cancellation_and_why(operator: Client):
    job = factories.JobFactory(running=True)
    before = read(operator, "job", job)
    cancel_job(job.pk, actor="ada", reason="<b>ordered twice</b>")

    page = read(operator, "job", job)

    assert page.count("<dt>") > before.count("<dt>")
    assert "ada: &lt;b&gt;ordered twice&lt;/b&gt;" in page


def test_a_dead_letter_shows_why_it_died(operator: Client):
    dead = factories.ArchivedJobFactory(dead=True, reason="attempts spent")

    page = read(operator, "deadletter", dead)

    assert "ValueError" in page
    assert "no such order" in page
    assert "attempts spent" in page
    assert '<span class="pgb-badge pgb-dead">dead</span>' in page


def test_a_result_is_shown_even_when_it_is_false(operator: Client):
    page = read(operator, "archivedjob", factories.ArchivedJobFactory(result=False))

    assert re.search(r"<h2>Result</h2>\s*<pre[^>]*>false</pre>", page)


def test_execution_list_links_to_the_detail_page(operator: Client):
    execution = factories.ExecutionFactory(failed=True)
    listing = operator.get(list_url("execution")).content.decode()

    (relative,) = re.findall(rf'<th[^>]*><a href="({execution.job_id}-[^"?]*)', listing)
    page = operator.get(list_url("execution") + relative)

    assert page.status_code == 200
    assert page.context["original"] == execution
    assert detail_url("job", execution.job_id) in page.content.decode()


@pytest.mark.parametrize("address", ["5", "5-", "-5", "x-y", "1-2-3", f"{10**30}-1", "5-6"])
def test_unknown_execution_id_redirects(operator: Client, address: str):
    factories.ExecutionFactory()

    response = operator.get(detail_url("execution", address))

    assert response.status_code == 302


def test_url_of_a_finished_job_redirects_to_the_archive(operator: Client):
    archived = factories.ArchivedJobFactory()

    response = operator.get(detail_url("job", archived.pk))

    assert response.status_code == 302
    assert response.url == detail_url("archivedjob", archived.pk)


@pytest.mark.parametrize("model", ["job", "archivedjob", "deadletter", "queue", "worker"])
@pytest.mark.parametrize("object_id", ["12345678", "x", "-1", str(10**30), "²"])
def test_unknown_id_redirects_to_the_admin_index(operator: Client, model: str, object_id: str):
    response = operator.get(detail_url(model, object_id))

    assert response.status_code == 302
    assert response.url == "/admin/"


def test_completed_job_has_no_dead_letter_page(operator: Client):
    completed = factories.ArchivedJobFactory()

    assert operator.get(detail_url("deadletter", completed.pk)).status_code == 302


def test_paused_queue_shows_time_actor_and_reason(operator: Client):
    queue = factories.QueueFactory(
        paused_at=timezone.now() - timedelta(minutes=3), paused_by="ada", pause_reason="bank is down"
    )

    for page in (read(operator, "queue", queue), operator.get(list_url("queue")).content.decode()):
        assert "ada" in page
        assert "bank is down" in page
        assert "3 min" in page
        assert "pgb-paused" in page


def test_queues_are_sorted_by_longest_wait_and_show_sample_age(operator: Client):
    now = timezone.now()
    factories.QueueFactory(name="idle", sampled_at=now, pending_count=0)
    factories.QueueFactory(
        name="late",
        sampled_at=now + timedelta(hours=1),
        pending_count=100_001,
        oldest_pending_at=now - timedelta(hours=2),
    )
    factories.JobFactory(queue=factories.QueueFactory(name="brisk", sampled_at=now - timedelta(hours=3)))
    factories.QueueFactory(name="new")

    response = operator.get(list_url("queue"))
    page = response.content.decode()

    assert [queue.name for queue in response.context["cl"].result_list] == ["late", "brisk", "idle", "new"]
    assert "100,000+" in page
    assert "2 h" in page
    brisk = response.context["cl"].result_list[1]
    assert re.search(r'pgb-warning"><time[^>]*>3 h', operator.get(url_of("queue", brisk)).text)


def test_queue_links_to_its_jobs_by_state(operator: Client):
    job = factories.JobFactory(scheduled=True)
    factories.JobFactory(queue=factories.QueueFactory(name="other"), scheduled=True)
    page = read(operator, "queue", job.queue)

    (link,) = re.findall(rf'href="([^"]*state={JobState.SCHEDULED.value}&amp;[^"]*)"', page)
    listed = operator.get(link.replace("&amp;", "&")).context["cl"].result_list

    assert [row.pk for row in listed] == [job.pk]


def test_worker_badge_shows_its_liveness(operator: Client):
    now = timezone.now()
    workers = {
        "alive": factories.WorkerFactory(heartbeat_at=now - timedelta(seconds=20)),
        "lost": factories.WorkerFactory(heartbeat_at=now - timedelta(seconds=61)),
        "draining": factories.WorkerFactory(heartbeat_at=now, drain_requested_at=now),
        "stopped": factories.WorkerFactory(heartbeat_at=now, stopped_at=now, stop_reason="drained"),
    }

    for status, worker in workers.items():
        assert f'<span class="pgb-badge pgb-{status}">{status}</span>' in read(operator, "worker", worker)


def test_worker_lists_its_in_flight_jobs(operator: Client):
    job = factories.JobFactory(running=True)
    other = factories.JobFactory(running=True)

    page = read(operator, "worker", job.worker)

    assert url_of("job", job) in page
    assert url_of("job", other) not in page


def test_ages_use_the_database_clock(operator: Client):
    job = factories.JobFactory()
    with connection.cursor() as cursor:
        cursor.execute(
            "create or replace function pgbroker.clock() returns timestamptz language sql stable parallel safe "
            "as $$ select statement_timestamp() + interval '5 hours' $$"
        )

    page = read(operator, "job", job)

    assert re.search(r"\b(30[01] min|5 h)\b", page)


@pytest.mark.parametrize("state", [state for state in JobState if not state.is_finished])
def test_live_jobs_in_every_state_have_a_page(operator: Client, state: JobState):
    job = factories.JobFactory(
        **({"running": True, "started_at": "2026-01-01T00:00Z"} if state is JobState.RUNNING else {"state": state}),
        parked_reason=4,
    )

    assert f"pgb-badge pgb-{state.label}" in read(operator, "job", job)


@pytest.mark.parametrize("outcome", [outcome for outcome in Outcome if outcome])
def test_executions_with_every_outcome_have_a_page(operator: Client, outcome: Outcome):
    execution = factories.ExecutionFactory(outcome=outcome, worker=None, run_microseconds=None)

    assert outcome.label.replace("_", " ") in read(operator, "execution", execution)


def test_a_job_without_payload_row_has_a_page(operator: Client):
    job = factories.JobFactory(payload=None)

    assert "pgb-text" not in read(operator, "job", job)
    assert "pgb-text" in read(operator, "job", factories.JobFactory())


@pytest.mark.parametrize("model", MODELS)
def test_detail_page_makes_few_queries_and_no_unbounded_count(operator: Client, model: str):
    row = make_row(model)
    if model in {"archivedjob", "deadletter"}:
        factories.ExecutionFactory.create_batch(60, failed=True, job_id=row.pk)
    operator.get(url_of(model, row))

    with CaptureQueriesContext(connection) as captured:
        read(operator, model, row)

    assert len(captured) <= 22
    # The members of an error group are counted up to a limit.
    queries = [query["sql"].lower() for query in captured]
    assert not [query for query in queries if "count(" in query and not re.search(r"limit (\(select )?\d{3}", query)]


def test_long_execution_history_is_truncated_with_a_note(operator: Client):
    job = factories.ArchivedJobFactory()
    factories.ExecutionFactory.create_batch(60, failed=True, job_id=job.pk)

    page = read(operator, "archivedjob", job)

    assert page.count(f"/execution/{job.pk}-") == 50
    assert any(mentions(section.remark, 50) for section in sections_of(operator, url_of("archivedjob", job)))
    assert ArchivedJob.objects.count() == 1
    assert Execution.objects.count() == 60
    assert Queue.objects.count() == 1


@pytest.mark.parametrize(
    ("model", "heading"),
    [("job", "Job {} (pending)"), ("queue", "Queue {}"), ("worker", "Worker {}"), ("deadletter", "Job {} (dead)")],
)
def test_heading_names_the_object(operator: Client, model: str, heading: str):
    row = make_row(model)
    page = operator.get(url_of(model, row)).content.decode()
    name = row.name if model in {"queue", "worker"} else row.pk
    assert f"<h1>{heading.format(name)}</h1>" in page
