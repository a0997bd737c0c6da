"""Errors, workers and schedules show rows of other models, within the query budget and the user's permissions."""

import json
from datetime import timedelta

import pytest
from django.contrib import admin
from django.contrib.auth.models import Permission
from django.utils import timezone

from django_pgbroker import mute_error
from django_pgbroker.models import Worker
from tests import factories
from tests.admin.pages import detail_url, heading_of, list_url, make_row, sections_of
from tests.admin.test_admin_matches_show_command import run

pytestmark = [pytest.mark.django_db, pytest.mark.slow, pytest.mark.oldest]

ERROR = "Refused in shop.charge"


def read(client, url):
    response = client.get(url)
    assert response.status_code == 200
    return response.content.decode()


def make_error():
    error = factories.ErrorGroupFactory(error_class="shop.errors.Refused", message="No funds", dead_count=1)
    factories.ErrorGroupMemberFactory(fingerprint=error.pk, job_type=factories.JobTypeFactory(name="shop.charge"))
    return error


def make_worker():
    worker = factories.WorkerFactory()
    started = (timezone.now(), None)
    return worker, *(factories.JobFactory(running=True, worker_id=worker.pk, started_at=at) for at in started)


def test_an_error_is_named_by_exception_and_job_type(operator):
    error = make_error()
    dead = factories.ArchivedJobFactory(dead=True, fingerprint=error.pk)
    url = detail_url("errorgroup", error.pk)
    assert heading_of(read(operator, url)) == ERROR
    assert ERROR in operator.post(url.replace("change", "mute")).context["title"]
    mute_error(error.pk, actor="ada", reason="known")
    filtered = f"{list_url('deadletter')}?fingerprint={error.pk:016x}"
    for other in (list_url("errorgroup"), list_url("auditentry"), filtered, detail_url("deadletter", dead.pk)):
        assert ERROR in read(operator, other), other


def test_error_names_need_permission(staff_with):
    error = make_error()
    dead = factories.ArchivedJobFactory(dead=True, fingerprint=error.pk)
    mute_error(error.pk, actor="ada", reason="known")
    client = staff_with("view_deadletter", "view_auditentry")
    for url in (list_url("auditentry"), list_url("deadletter"), detail_url("deadletter", dead.pk)):
        page = read(client, url)
        assert ERROR not in page
        assert list_url("errorgroup") not in page


@pytest.mark.parametrize("term", ["errors.refused", "no FUNDS"])
def test_errors_are_found_by_text(operator, term):
    error = make_error()
    factories.ErrorGroupFactory(error_class="KeyError", message="order")
    assert operator.get(list_url("errorgroup"), {"q": term}).context["cl"].result_list == [error]


def test_workers_show_running_jobs_apart_from_prefetched_ones(operator, staff_with):
    worker, *jobs = make_worker()
    running, prefetched = (detail_url("job", job.pk) for job in jobs)
    page = read(operator, list_url("worker"))
    assert (running in page, prefetched in page, "1 prefetched" in page) == (True, False, True)
    tables = [str(each.table.rows) for each in sections_of(operator, detail_url("worker", worker.pk))[1:3]]
    assert [(running in table, prefetched in table) for table in tables] == [(True, False), (False, True)]
    client = staff_with("view_worker")
    for url in (list_url("worker"), detail_url("worker", worker.pk)):
        assert list_url("job") not in read(client, url)


def test_a_job_in_a_busy_slot_is_listed_before_its_start_is_reported(operator):
    job = factories.JobFactory(running=True, worker_id=factories.WorkerFactory(running_count=1).pk, started_at=None)
    assert detail_url("job", job.pk) in read(operator, list_url("worker"))


def test_live_workers_come_first_across_pages(operator, monkeypatch):
    monkeypatch.setattr(admin.site.get_model_admin(Worker), "list_per_page", 2)
    live = factories.WorkerFactory()
    older, newer = factories.WorkerFactory.create_batch(2, stopped_at=timezone.now())
    first = operator.get(list_url("worker")).context["cl"]
    assert first.result_list == [live, newer]
    for query in (first.older_query, f"?before={newer.pk}"):
        assert operator.get(list_url("worker") + query).context["cl"].result_list == [older]


def test_a_schedule_shows_its_runs_first(operator, staff_with):
    job = factories.ArchivedJobFactory(dead=True)
    url = detail_url("schedule", factories.ScheduleRunFactory(job_id=job.pk).schedule.pk)
    first_table = next(str(each.table.rows) for each in sections_of(operator, url) if each.table)
    for text in (first_table, read(operator, list_url("schedule"))):
        assert detail_url("job", job.pk) in text
        assert "pgb-dead" in text
    client = staff_with("view_schedule")
    assert "pgb-dead" not in read(client, url) + read(client, list_url("schedule"))


def test_history_predates_the_schedule_only_after_a_backfill():
    midnight = timezone.now().replace(hour=0, minute=0, second=0, microsecond=0)
    definition = {"job": "shop.send_receipt", "cron": "0 0 * * *", "tz": "UTC"}
    schedule = factories.ScheduleFactory(definition=definition, created_at=midnight - timedelta(hours=1))

    def earliest():
        shown = json.loads(run("pgbroker_schedules", "show", f"#{schedule.pk}", "--json").out)
        return str(shown["preview"]["past"][0]), shown["days"][0]["day"]

    past, day = earliest()
    assert str(midnight.date()) in past
    assert day == str(schedule.created_at.date())
    backfilled = factories.ScheduleRunFactory(schedule=schedule, scheduled_for=midnight - timedelta(days=5))
    assert all(str(backfilled.scheduled_for.date()) in text for text in earliest())


def test_lists_stay_within_the_query_budget(staff_with, django_assert_max_num_queries):
    for number in range(16):
        mute_error(make_error().pk, actor="ada", reason="known")
        make_worker()
        nested = factories.RunGroupFactory(parent=factories.RunGroupFactory(), member_count=1)
        factories.ScheduleRunFactory(job_id=None, run_group_id=nested.pk)
        factories.LimitFactory(name=f"tenant:{number}")
        for model in ("schedulerun", "signal", "breaker"):
            make_row(model)
    permissions = Permission.objects.filter(content_type__app_label="django_pgbroker")
    client = staff_with(*permissions.values_list("codename", flat=True))
    lists = {
        "errorgroup": "muted=1&q=funds", "worker": "stopped=0", "rungroup": "state=0&q=night", "schedule": "q=sched",
        "schedulerun": "state=0", "signal": "q=x", "breaker": "", "jobtype": "", "limit": "q=a",
        "auditentry": "actor=ada",
    }  # fmt: skip
    for model, filters in lists.items():
        for query in ("", filters):
            with django_assert_max_num_queries(15, info=f"{model}?{query}"):
                read(client, f"{list_url(model)}?{query}")
