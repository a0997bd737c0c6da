"""Test that each admin page shows and changes only the selected database."""

import re
from html import unescape

import pytest
from django.contrib import admin
from django.core.management import call_command
from django.db import connections
from django.test.utils import CaptureQueriesContext

from django_pgbroker import JobFilter, cancel_jobs, create_schedule, run_group
from django_pgbroker.admin import jobs_link
from django_pgbroker.models import ArchivedJob, Job, Queue
from tests.admin.forms import find_confirmation
from tests.multiple_databases.conftest import MAPPED
from tests.multiple_databases.test_primaries_commands import ALIASES, outage, report, stored

__all__ = ["report", "stored"]

pytestmark = pytest.mark.slow

ROOT = "/admin/django_pgbroker/"
CONFIRMED = {"confirmed": "1", "reason": "test", "_submission": "token"}


def find_urls(html, attribute="href"):
    html = re.sub(r'<nav class="pgb-databases".*?</nav>', "", html, flags=re.DOTALL)
    return [unescape(url) for url in re.findall(rf'{attribute}="({ROOT}[^"]*)"', html)]


def listed(response):
    return [row.pk for row in response.context["cl"].result_list]


def test_every_link_stays_in_the_selected_database(admin_client, report, declare, run_until_empty):
    declare("tests.broken", queue="reports", max_attempts=1)(lambda: 1 / 0).enqueue()
    with run_group("nightly", using="jobs") as group:
        group.enqueue("tests.report", {})
    run_until_empty("reports", database="jobs")
    call_command("pgbroker_reaper", "--once", "--database", "jobs", verbosity=0)  # Creates the error group.
    report.enqueue()
    create_schedule("hourly", {"job": "tests.report", "cron": "0 * * * *"}, actor="test", using="jobs")
    waiting, seen = [f"{ROOT}?database=jobs"], set()
    while waiting:
        url = waiting.pop()
        if (page := url.partition("?")[0]) in seen:
            continue
        seen.add(page)
        with CaptureQueriesContext(connections["default"]) as queries:
            response = admin_client.get(url, follow=True)
        assert response.status_code == 200, url
        assert 'aria-current="true">jobs<' in response.text, url
        assert not [query for query in queries if re.search(r'\bpgbroker"?\.', query["sql"])], url
        waiting += find_urls(re.sub("<a [^>]*>in “default”", "", response.text))
    models = [model._meta for model in admin.site._registry if model._meta.app_label == "django_pgbroker"]
    assert seen >= {f"{ROOT}{model.model_name}/@jobs/" for model in models}


@pytest.mark.parametrize("headers", [{}, {"X-Pgbroker-Refresh": "1"}])
def test_action_uses_database_of_page_it_was_rendered_on(admin_client, stored, headers):
    queue = Queue.objects.using("jobs").get(name="reports")
    page = admin_client.get(f"{ROOT}?database=jobs", headers=headers)
    [button] = [url for url in find_urls(page.text, "action") if f"/{queue.pk}/pause/" in url]
    admin_client.get(f"{ROOT}?database=default")
    assert admin_client.post(button, CONFIRMED).url == f"{ROOT}?database=jobs"
    paused = [[each.name for each in Queue.objects.using(alias) if each.is_paused] for alias in ALIASES]
    assert paused == [[], ["reports"]]


@pytest.mark.parametrize("path", ["job/{pk}/cancel/", "job/@jobs/", "job/@jobs/cancel/?state={state}"])
def test_job_actions_change_one_database(admin_client, stored, path):
    url = ROOT + path.format(pk=stored.remote, state=int(Job.objects.using("jobs").get().state))
    selection = {"action": "cancel", "_selected_action": [stored.local, stored.remote]}
    response = admin_client.post(url, CONFIRMED | selection, follow=True)
    assert response.context["pgbroker_database"] == "jobs"
    assert [ArchivedJob.objects.using(alias).count() for alias in ALIASES] == [0, 1]


def test_search_switches_database_only_for_ids(admin_client, stored, report):
    assert listed(admin_client.get(f"{ROOT}job/?q={stored.remote}", follow=True)) == [stored.remote]
    assert listed(admin_client.get(f"{ROOT}job/@jobs/?q={stored.local}", follow=True)) == [stored.local]
    job = report.enqueue(user=987654)
    assert listed(admin_client.get(f"{ROOT}job/@jobs/?q=987654")) == [job.id]
    with run_group("nightly", using="jobs") as group:
        pass
    assert listed(admin_client.get(f"{ROOT}rungroup/?q={group.id}", follow=True)) == [group.id]


def test_a_forwarding_job_links_to_its_job(admin_client, stored, run_until_empty):
    run_until_empty("outbox")
    real = Job.objects.using("jobs").latest("id")
    page = admin_client.get(f"{ROOT}job/{stored.forwarding}/change/", follow=True)
    [url] = [url for url in find_urls(page.text) if str(real.pk) in url]
    assert admin_client.get(url).context["original"] == real


def test_jobs_link_covers_every_database(admin_client, admin_user, report):
    jobs = [report.using(queue=queue, tags=[admin_user]).enqueue() for queue in ("default", "reports")]
    assert [listed(admin_client.get(url)) for url in find_urls(jobs_link()(admin_user))] == [[job.id] for job in jobs]


def test_the_dashboard_explains_a_queue_that_has_moved(admin_client, report, settings):
    settings.PGBROKER = {}
    job = report.enqueue()
    settings.PGBROKER = MAPPED
    assert "--queues reports --database default" in admin_client.get(ROOT).text
    job.cancel()
    html = admin_client.get(ROOT).text
    assert "--queues reports" not in html
    assert f"{ROOT}queue/@jobs/" in find_urls(html)


def test_enqueue_reaches_the_database_of_the_queue(admin_client, report, run_until_empty):
    for alias in ALIASES:
        admin_client.post(f"{ROOT}job/@{alias}/enqueue/", CONFIRMED | {"job_type": "tests.report"})
    run_until_empty("outbox")
    assert [Job.objects.using(alias).count() for alias in ALIASES] == [0, 2]


def test_stored_text_is_not_rewritten(admin_client, report):
    job = report.using(correlation_id=f'a href="{ROOT}queue/mine"').enqueue()
    assert f"{ROOT}queue/mine" in admin_client.get(f"{ROOT}job/{job.id}/change/").text


@pytest.mark.parametrize("path", ["?database={}", "queue/@{}/", "job/@{}/"])
def test_unknown_and_unavailable_databases(admin_client, client, settings, path):
    assert admin_client.get(ROOT + path.format("other")).status_code == 404
    assert "login" in client.get(ROOT + path.format("jobs")).url
    with outage("jobs"):
        response = admin_client.get(ROOT + path.format("jobs"))
        assert response.status_code == 503
        assert ROOT + path.format("default") in response.text
        assert admin_client.get(ROOT + path.format("default")).status_code == 200


def test_the_replica_only_serves_its_primary(admin_client, stored, settings):
    settings.PGBROKER = {**MAPPED, "READ_DATABASE": "default"}
    assert listed(admin_client.get(f"{ROOT}job/@jobs/")) == [stored.remote]


def test_database_switcher_is_hidden_with_one_database(admin_client, settings):
    settings.PGBROKER = {}
    assert "/@" not in admin_client.get(f"{ROOT}queue/").text
    assert admin_client.get(f"{ROOT}queue/@jobs/").status_code == 404


def test_the_tenants_page_counts_the_selected_database(admin_client, report):
    report.using(tenant="acme").enqueue()

    def waiting(path):
        return {row.name: row.status.waiting.jobs for row in admin_client.get(ROOT + path).context["cl"].result_list}

    assert waiting("tenant/@jobs/") == {"acme": 1, "default": 0}
    assert not any(waiting("tenant/").values())


def test_confirmation_of_a_search_acts_in_its_database(admin_client, report):
    shown = report.enqueue()
    asked = admin_client.post(f"{ROOT}job/@jobs/cancel/?q=report")
    newer = report.enqueue()
    find_confirmation(asked).submit(admin_client, reason="test")
    assert [job.pk for job in ArchivedJob.objects.using("jobs")] == [shown.id]
    assert cancel_jobs(JobFilter(search="report"), actor="ada").ids == (newer.id,)
