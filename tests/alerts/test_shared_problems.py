"""The dashboard, ``pgbroker_status``, the doctor and alerts state each problem in the same sentence."""

import html
import json
from datetime import timedelta

import pytest
from django.utils.html import strip_tags

from django_pgbroker.conf import MAX_TIMEOUT_SECONDS
from django_pgbroker.operations.doctor.runner import run_checks
from django_pgbroker.service.report import _check_job_types, _check_queues
from django_pgbroker.store.statistics import sample_queues
from tests.alerts.test_conditions import change_breaker
from tests.alerts.test_failing_jobs import attempt, fail_for, jobs
from tests.factories import BreakerFactory
from tests.maintenance.test_error_groups import aggregate
from tests.progress.test_stalls import watch
from tests.store.jobs import JobRows

__all__ = ["attempt", "jobs"]


def no_workers(site, request):
    site.configure(exclude=[])
    site.rows.queue()


def unserved_queue(site, request):
    site.add_worker()
    site.rows.job(site.rows.queue("exports"), due_in=-600)


def unknown_type(site, request):
    site.add_worker()
    site.rows.job(site.rows.queue(), job_type_id=site.rows.job_type("shop.export"), due_in=-600)


def stalled_jobs(site, request):
    site.add_worker()
    site.rows.job(site.rows.queue())
    assert watch(site, 6)


def dead_letters(site, request):
    site.add_worker()
    site.fail(2)
    aggregate(site.gateway)


def failing_jobs(site, request):
    request.getfixturevalue("jobs").job()
    fail_for(site, request.getfixturevalue("attempt"), 5)


def long_task(site, request):
    site.add_worker()
    job_rows = JobRows(site.rows)
    job_rows.job()
    job_rows.claim(site.gateway, 1)
    site.rows.run("update pgbroker.job set timeout_seconds = %s, lease_expires_at = 'infinity'", MAX_TIMEOUT_SECONDS)
    site.advance(minutes=61)


def open_breaker(site, request):
    site.add_worker()
    change_breaker(site.rows, BreakerFactory(name="resource:stripe"), 0, 1)


def late_schedule(site, request):
    schedules = request.getfixturevalue("schedules")
    schedules.add("nightly", cron="* * * * *", since=schedules.now - timedelta(minutes=10))
    site.add_worker()


def slow_queue(site, request):
    site.configure({"QUEUES": {"default": {"latency_objective_seconds": 10}}})
    site.add_worker()
    site.rows.job(site.rows.queue(), due_in=-60)


def read_sentence(client):
    [problem] = client.get("/admin/django_pgbroker/").context["problems"]
    return html.unescape(strip_tags(problem.subject))


@pytest.mark.parametrize(
    ("cause", "check"),
    [
        (no_workers, "workers"),
        (unserved_queue, "unserved_queues"),
        (unknown_type, "unknown_types"),
        (stalled_jobs, "stalled_jobs"),
        (dead_letters, "problems"),
        (failing_jobs, "problems"),
        (long_task, "problems"),
        (open_breaker, "problems"),
        (late_schedule, "schedules"),
        (slow_queue, "problems"),
    ],
)
def test_every_report_has_the_same_sentence(site, admin_client, request, cause, check):
    cause(site, request)
    for minutes in (0, 3):
        site.advance(minutes=minutes)
        sample_queues(site.gateway, 10, 0)
        site.check()

    sentence = read_sentence(admin_client)

    [problem] = json.loads(site.command("pgbroker_status", "--json"))["problems"]
    assert problem["summary"].startswith(sentence)
    assert f"\n  {sentence}" in site.command("pgbroker_status")
    assert run_checks().findings[check].summary.startswith(sentence)
    assert [email.subject.endswith(sentence) for email in site.sent] == [True]


@pytest.mark.parametrize("cause", [unserved_queue, unknown_type])
def test_a_starting_worker_logs_the_same_sentence(site, admin_client, request, caplog, cause):
    cause(site, request)

    _check_queues({"default": ["default"]}, "default")
    _check_job_types("default")

    assert read_sentence(admin_client) in caplog.text
