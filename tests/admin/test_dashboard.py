"""The dashboard's problems, queue figures, charts and permissions."""

import html
import re
import shlex
from datetime import timedelta
from functools import partial
from io import StringIO

import pytest
from django.core.management import call_command, load_command_class
from django.db import connection
from django.test.utils import CaptureQueriesContext
from django.utils import timezone
from django.utils.html import strip_tags

from django_pgbroker.domain.activity import RANGES
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Job, Queue, StatMinute
from django_pgbroker.operations.doctor.finding import CheckContext
from django_pgbroker.operations.doctor.stuck_jobs import check_problems
from django_pgbroker.operations.problems.descriptions import SHOWN
from tests import factories
from tests.admin.pages import MODELS, detail_url, list_url
from tests.messages import mentions
from tests.retention.growth import repeat_history

pytestmark = [pytest.mark.django_db, pytest.mark.slow, pytest.mark.oldest]

URL = "/admin/django_pgbroker/"


def ago(**duration):
    return timezone.now() - timedelta(**duration)


def href(link):
    return html.unescape(re.search(r'href="(.*?)"', link)[1])


def problem_links(client):
    return [href(problem.subject) for problem in client.get(URL).context["problems"]]


def cells_of(client):
    return {cells.status.queue.name: cells for cells, *_ in client.get(URL).context["queues"]}


def totals(client, **query):
    charts = client.get(URL, query).context["charts"]
    return {chart.slug: [strip_tags(series.total) for series in chart.series] for chart in charts}


def count_attempts(queue, jobs, minutes_ago=5, outcome=Outcome.COMPLETED):
    """Record attempts that waited 512 ms and ran 16 ms."""
    StatMinute.objects.create(
        minute=ago(minutes=minutes_ago).replace(second=0, microsecond=0), worker_id=1, queue=queue, job_type_id=1,
        outcome=outcome, jobs=jobs, wait_bucket=10, run_bucket=5, wait_microseconds=512_000 * jobs,
        run_microseconds=16_000 * jobs,
    )  # fmt: skip


def make_error(**fields):
    """Create a new error group with a dead letter."""
    group = factories.ErrorGroupFactory(**{"first_seen_at": ago(hours=1), "dead_count": 1, **fields})
    factories.ArchivedJobFactory(dead=True, fingerprint=group.pk)
    return group


def make_problems(name="x"):
    """Create one problem of each kind, and return their pages in the expected order."""
    rows = [
        ("queue", factories.JobFactory(queue__name=f"unserved-{name}").queue),
        ("queue", factories.QueueFactory(name=f"paused-{name}", paused_at=ago(hours=1), pause_reason=name)),
        ("breaker", factories.BreakerFactory(name=f"resource:{name}", state=1, change_reason=name)),
        ("jobtype", factories.JobTypeFactory(name=f"poison-{name}", quarantined_at=ago(hours=1))),
        ("errorgroup", make_error(message=name)),
        ("schedule", factories.ScheduleFactory(name=f"late-{name}", next_run_at=ago(hours=1))),
        ("schedule", factories.ScheduleFactory(name=f"failing-{name}", failures=2)),
    ]
    return [detail_url(model, row.pk) for model, row in rows]


def test_a_new_project_has_no_problems_and_empty_charts(operator):
    context = operator.get(URL).context
    assert context["problems"] == []
    assert [chart.svg for chart in context["charts"]] == [""] * 4


def test_an_empty_queue_is_no_problem_but_having_no_workers_is(operator):
    factories.QueueFactory(name="mial")
    factories.QueueFactory()
    assert problem_links(operator) == [list_url("worker")]
    factories.WorkerFactory()
    assert problem_links(operator) == []
    assert "pgb-failed" not in cells_of(operator)["mial"].badge()


def test_the_errors_with_the_most_dead_letters_come_first(operator):
    factories.WorkerFactory()
    large = make_error(dead_count=3, first_seen_at=ago(days=3), last_seen_at=ago(days=2))
    factories.ArchivedJobFactory.create_batch(2, dead=True, fingerprint=large.pk)
    for _ in range(SHOWN + 2):
        make_error()
    assert problem_links(operator)[0] == detail_url("errorgroup", large.pk)


def test_status_and_the_doctor_show_the_same_problems(operator):
    make_problems()
    dashboard = [html.unescape(strip_tags(each.subject)) for each in operator.get(URL).context["problems"]]
    output = StringIO()
    call_command("pgbroker_status", stdout=output)
    listed = output.getvalue().partition("Problems:")[2]
    assert [subject for subject in dashboard if subject in listed] == dashboard
    for command in re.findall(r"manage\.py (.*)", listed):
        name, *arguments = shlex.split(command)
        load_command_class("django_pgbroker", name).create_parser("manage.py", name).parse_args(arguments)

    finding = check_problems(CheckContext("default", None))
    assert [each["kind"] for each in finding.figures["problems"]] == ["paused_queue", "open_breaker", "dead_letters"]


def test_each_problem_is_listed_and_nothing_else(operator):
    factories.JobFactory(running=True, worker__job_type_ids=[factories.JobTypeFactory().pk])
    factories.QueueFactory(name="unused")
    factories.BreakerFactory(state=0)
    factories.ErrorGroupFactory(first_seen_at=ago(days=2))
    make_error(muted_at=ago(minutes=1))
    factories.ScheduleFactory()
    factories.ScheduleFactory(next_run_at=ago(hours=1), is_enabled=False)
    expected = make_problems()
    assert problem_links(operator) == expected


def test_a_job_type_that_no_worker_accepts_links_to_its_jobs(operator):
    job = factories.JobFactory()
    factories.WorkerFactory(job_type_ids=[])
    [link] = problem_links(operator)
    assert [each.pk for each in operator.get(link).context["cl"].result_list] == [job.pk]


def test_many_problems_of_one_kind_end_with_a_link_to_the_list(operator):
    factories.WorkerFactory()
    for _ in range(SHOWN + 3):
        make_error()
    assert problem_links(operator)[SHOWN:] == [list_url("errorgroup")]


def test_overdue_jobs_are_counted_and_listed(operator, staff_with):
    worker = factories.WorkerFactory(job_type_ids=[factories.JobTypeFactory().pk])
    running = partial(factories.JobFactory, running=True, worker=worker)
    running(started_at=ago(hours=1))
    running(started_at=ago(hours=1), timeout_seconds=3_599)
    assert problem_links(operator) == []

    overdue = [running(started_at=ago(hours=1), timeout_seconds=60) for _ in range(2)]

    [problem] = operator.get(URL).context["problems"]
    assert mentions(strip_tags(problem.subject), 2)
    assert operator.get(href(problem.subject)).context["cl"].result_list == overdue[::-1]
    assert problem_links(staff_with("view_queue")) == []
    operator.post(f"{list_url('job')}cancel/?state=1&overdue=1", {"confirmed": "1", "reason": "stuck"})
    assert set(Job.objects.filter(cancel_requested_at__isnull=False)) == set(overdue)


@pytest.mark.parametrize(
    ("worker", "label"),
    [
        ({}, "active"),
        ({"queues": {"default": 5}}, "active"),
        ({"queues": ["other"]}, "no_worker"),
        ({"paused_queues": ["default"]}, "paused_on_workers"),
        ({"heartbeat_at": ago(hours=1)}, "no_worker"),
        ({"draining_at": ago(hours=1)}, "no_worker"),
        ({"stopped_at": ago(hours=1)}, "no_worker"),
    ],
)
def test_a_queue_is_active_only_if_a_worker_claims_from_it(operator, worker, label):
    queue = factories.JobFactory().queue
    factories.WorkerFactory(job_type_ids=[factories.JobTypeFactory().pk], **worker)
    cells = cells_of(operator)["default"]
    assert cells.status.label == label
    assert bool(problem_links(operator)) == (label != "active")
    for url in (list_url("queue"), detail_url("queue", queue.pk)):
        assert cells.badge() in operator.get(url).text


@pytest.mark.parametrize("sample", [{}, {"sampled_at": ago(hours=1), "pending_count": 99}])
def test_without_a_recent_sample_jobs_are_counted_and_each_number_links_to_them(operator, sample):
    factories.QueueFactory(**sample)
    oldest = factories.JobFactory(created_at=ago(hours=2))
    factories.JobFactory(queue__name="other")
    factories.JobFactory.create_batch(2, scheduled=True)
    factories.JobFactory.create_batch(3, state=JobState.BLOCKED, unmet=1)
    factories.JobFactory(running=True, started_at=ago(seconds=1))
    factories.JobFactory(running=True, started_at=None, leased_at=ago(seconds=30))
    cells = cells_of(operator)["default"]
    assert cells.status.oldest_pending_at == oldest.available_at
    assert [count for _, count, _ in cells.depths()] == [1, 1, 2, 3, 0]
    assert cells.status.prefetched == 1
    for _, count, link in cells.depths():
        assert len(operator.get(href(link), follow=True).context["cl"].result_list) == count


def test_the_worker_count_links_to_the_queues_workers(operator):
    factories.QueueFactory()
    worker = factories.WorkerFactory(queues={"default": 1})
    factories.WorkerFactory(queues={"other": 1})
    assert operator.get(href(cells_of(operator)["default"].workers())).context["cl"].result_list == [worker]


def test_capped_count_has_a_plus_sign(operator):
    factories.QueueFactory(name="sampled", sampled_at=ago(hours=-1), pending_count=100_001, scheduled_count=7)
    job = factories.JobFactory()
    fields = Job.objects.values().get(pk=job.pk)
    Job.objects.bulk_create(Job(**fields | {"id": None}) for _ in range(1_100))
    cells = cells_of(operator)
    assert strip_tags(cells["default"].depth(JobState.PENDING)) == "1,000+"
    assert strip_tags(cells["sampled"].depth(JobState.PENDING)) == "100,000+"
    assert strip_tags(cells["sampled"].depth(JobState.SCHEDULED)) == "7"


def test_charts_follow_the_range_and_the_queue(operator):
    default, mail = factories.QueueFactory(), factories.QueueFactory(name="mail")
    count_attempts(default, 10)
    count_attempts(default, 3, outcome=Outcome.FAILED)
    count_attempts(default, 9, outcome=Outcome.SNOOZED)
    count_attempts(mail, 2, outcome=Outcome.LOST)
    for jobs, minutes in ((100, 120), (200, 600), (400, 6000), (800, 11_000)):
        count_attempts(mail, jobs, minutes)
    assert totals(operator) == {
        "throughput": ["10"], "failures": ["3", "0", "2"], "wait": ["512 ms"] * 3, "run": ["16 ms"] * 3,
    }  # fmt: skip
    assert [totals(operator, since=each)["throughput"] for each in RANGES] == [["10"], ["110"], ["310"], ["710"]]
    assert totals(operator, since="6h", queue=mail.pk)["throughput"] == ["100"]
    assert totals(operator, since="\0", queue="9" * 40) == totals(operator)


@pytest.mark.parametrize("use_tz", [True, False])
def test_charts_use_the_projects_time_zone(operator, settings, use_tz):
    count_attempts(factories.QueueFactory(), 10)
    local = StatMinute.objects.get().minute + timedelta(hours=5, minutes=30)
    settings.USE_TZ, settings.TIME_ZONE = use_tz, "Asia/Kolkata"
    [tooltip] = re.findall("<title.*?</title>", operator.get(URL).context["charts"][0].svg)
    assert f"{local:%H:%M}" in tooltip


def test_every_link_opens(operator, settings):
    settings.USE_THOUSAND_SEPARATOR = True
    make_problems()
    factories.ArchivedJobFactory(dead=True)
    queue = factories.QueueFactory()
    count_attempts(queue, 10)
    page = operator.get(URL, {"since": "6h", "queue": queue.pk}, headers={"X-Pgbroker-Refresh": "1"}).text
    links = set(map(href, re.findall("<a .*?>", page)))
    assert len(links) > 25
    assert {link for link in links if operator.get(link).status_code != 200} == set()


def test_stored_text_is_escaped_and_nothing_is_inline(operator):
    make_problems('"><script>alert(1)</script>')
    count_attempts(factories.QueueFactory(), 10)
    page = operator.get(URL, headers={"X-Pgbroker-Refresh": "1"}).text
    assert "&lt;script&gt;" in page
    assert page.count("<svg") == 3
    assert not re.search("<script|<style| style=", page)


@pytest.mark.parametrize("model", MODELS)
def test_a_user_sees_only_the_models_that_they_can_view(staff_with, model):
    problems = make_problems()
    factories.WorkerFactory(job_type_ids=[factories.JobTypeFactory().pk])
    factories.ArchivedJobFactory(dead=True)
    count_attempts(factories.QueueFactory(), 10)
    client = staff_with(f"view_{model}")
    page = client.get(URL, headers={"X-Pgbroker-Refresh": "1"}).text
    assert problem_links(client) == [url for url in problems if url.startswith(list_url(model))]
    assert all(href(link).startswith(list_url(model)) for link in re.findall("<a .*?>", page))
    assert ("unserved-x" in page) == (model == "queue")
    assert ("<svg" in page) == (model == "execution")
    assert bool(client.get(URL).context["dead_letters"]) == (model == "deadletter")
    assert 'method="post"' not in page


def test_the_dashboard_needs_a_login_and_a_permission(client, staff_with):
    for headers in ({}, {"X-Pgbroker-Refresh": "1"}):
        assert client.get(URL, headers=headers).status_code == 302
    assert staff_with().get(URL).status_code == 404


def test_pause_and_resume_return_to_the_dashboard(staff_with):
    factories.QueueFactory()
    client = staff_with("view_queue", "pause_queue")
    for is_paused in (True, False):
        [(_, button, _)] = client.get(f"{URL}?since=6h").context["queues"]
        assert client.post(button["url"], {"confirmed": "1", "reason": "deploy"}).url == f"{URL}?since=6h"
        assert Queue.objects.get().is_paused == is_paused


def test_an_action_never_returns_to_another_site(operator):
    queue = factories.QueueFactory(paused_at=ago(hours=1))
    response = operator.post(f"{list_url('queue')}{queue.pk}/resume/?next=//example.com/", {"confirmed": "1"})
    assert response.url == detail_url("queue", queue.pk)


def test_the_dashboard_makes_at_most_20_queries(staff_with):
    for name in "abcdef":
        make_problems(name)
        factories.JobFactory(running=True)
    client = staff_with("pause_queue", *[f"view_{model}" for model in MODELS])
    with CaptureQueriesContext(connection) as queries:
        assert client.get(URL).status_code == 200
    assert len(queries) <= 20


def test_the_history_forecast_needs_the_permission_to_view_history(staff_with):
    factories.ArchivedJobFactory(job_type__name="<b>shop.echo")
    repeat_history()
    headers = {"X-Pgbroker-History": "1"}
    assert b"&lt;b&gt;shop.echo" in staff_with("view_archivedjob").get(URL, headers=headers).content
    assert staff_with("view_queue").get(URL, headers=headers).status_code == 403


@pytest.mark.parametrize(("is_celery", "program"), [(True, "celery -A"), (False, "manage.py pgbroker_worker")])
def test_advice_names_the_kind_of_worker_that_ran_last(operator, is_celery, program):
    factories.JobFactory(queue__name="mail")
    factories.WorkerFactory(queues={"mail": 1}, is_celery=is_celery, stopped_at=timezone.now())
    [command] = re.findall(r"<code>(.*?worker.*?)</code>", operator.get("/admin/django_pgbroker/").text)
    assert command.startswith(program)


def test_an_overdue_schedule_names_its_tenant(operator):
    due = timezone.now() - timedelta(hours=1)
    factories.ScheduleFactory(tenant__name="acme", next_run_at=due, wake_at=due)
    assert "tenant acme" in operator.get("/admin/django_pgbroker/").text
