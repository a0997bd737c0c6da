"""Projects with ``USE_TZ = False``.

In django-celery-beat and django-q, the first comparison of a naive and an aware datetime crashed the scheduler.
django_pgbroker returns aware datetimes, whatever the setting, and reads naive ones in ``TIME_ZONE``.
"""

import re
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from django.core.management import call_command
from django.urls import reverse
from django.utils import timezone

from django_pgbroker import (
    Dependency,
    ErrorFilter,
    JobFilter,
    Snooze,
    backfill_schedule,
    create_schedule,
    disable_schedule,
    edit_schedule,
    enable_schedule,
    once,
    open_group,
    pause_queue,
    postpone_jobs,
    preview_schedule,
    run_schedule_now,
)
from django_pgbroker.models import Execution, Job, JobDependency, Queue, RunGroup, Schedule
from tests.admin.test_action_pages import action_url
from tests.fixtures.schedules import JOB, NOON

HOUR = timedelta(hours=1)
NEW_YORK = "America/New_York"
DEFINITION = {"job": JOB, "cron": "30 * * * *", "tz": NEW_YORK}


@pytest.fixture
def naive(settings):
    settings.USE_TZ = False
    settings.TIME_ZONE = NEW_YORK


def test_schedules_run_and_support_every_action(naive, schedules):
    schedules.set_clock(NOON)
    made = create_schedule("naive", DEFINITION, actor="ada")
    schedules.set_clock(NOON + HOUR / 2)
    assert schedules.tick().made == 1
    assert schedules.made(made) == [NOON + HOUR / 2]

    assert edit_schedule("naive", {**DEFINITION, "cron": "45 * * * *"}, actor="ada")
    assert disable_schedule("naive", actor="ada")
    assert enable_schedule("naive", actor="ada")
    run_schedule_now("naive", actor="ada")
    assert backfill_schedule("naive", NOON - HOUR, NOON, actor="ada").created == (NOON - HOUR / 4,)
    assert Schedule.objects.get().next_run_at == NOON + 3 * HOUR / 4


def test_job_datetimes_are_aware(naive, declare, run_until_empty):
    @declare(max_attempts=1)
    def fail():
        raise ValueError("broken")

    at = datetime(2099, 7, 1, 12, tzinfo=UTC)
    later = fail.using(run_at=at, expires=at + HOUR).enqueue()
    assert (Job.objects.get(pk=later.id).available_at, Job.objects.get(pk=later.id).expires_at) == (at, at + HOUR)
    assert Job.objects.filter(available_at=at).exists()
    later.cancel(actor="ada")

    fail.enqueue()
    run_until_empty()
    assert abs(Execution.objects.get().finished_at - datetime.now(UTC)) < HOUR


def test_naive_datetimes_are_in_the_default_time_zone(naive, declare, broker_database):
    noop = declare("tests.noop")(lambda: None)
    local = datetime(2099, 7, 1, 8)
    at = local.replace(tzinfo=ZoneInfo(NEW_YORK))

    with timezone.override("Asia/Tokyo"):
        first = noop.using(run_at=local, expires=local + HOUR, deadline=at + 2 * HOUR).enqueue()
    stored = Job.objects.values_list("available_at", "expires_at", "deadline_at").get()
    assert stored == (at, at + HOUR, at + 2 * HOUR)
    postpone_jobs(first.id, run_at=local + HOUR / 2, actor="ada")
    assert Job.objects.get().available_at == at + HOUR / 2

    noop.using(depends_on=Dependency(first, deadline=local)).enqueue()
    open_group("naive", seal_by=local)
    pause_queue("default", until=local, actor="ada")
    assert [
        JobDependency.objects.get().deadline_at,
        RunGroup.objects.get().seal_by,
        Queue.objects.get(name="default").resume_at,
        JobFilter(created_after=local).created_after,
        ErrorFilter(since=local).since,
        preview_schedule(once(local, tz="Asia/Tokyo"), now=local - HOUR).upcoming[0].instant,
    ] == [at] * 6


def test_times_relative_to_timezone_now(naive, declare, broker_database):
    declare("tests.noop")(lambda: None).using(run_at=timezone.now() + 2 * HOUR).enqueue()

    stored = Job.objects.get()
    assert abs(stored.available_at - stored.created_at - 2 * HOUR) < HOUR * 1.5
    assert abs(Snooze(until=timezone.now() + 2 * HOUR).seconds - 7200) < 5400


def test_schedules_and_commands_accept_naive_times(naive, schedules, capsys):
    schedules.set_clock(NOON)
    noon = timezone.make_naive(NOON)
    create_schedule("later", {**DEFINITION, "start": noon + HOUR, "end": (noon + 9 * HOUR).isoformat()}, actor="ada")
    assert Schedule.objects.get().next_run_at == NOON + 1.5 * HOUR
    create_schedule("naive", DEFINITION, actor="ada")
    assert backfill_schedule("naive", noon - HOUR, noon, actor="ada").created == (NOON - HOUR / 2,)

    for since, is_listed in [(noon - HOUR, True), (noon + HOUR, False)]:
        call_command("pgbroker_audit", "--json", "--since", since.isoformat())
        assert ("ada" in capsys.readouterr().out) is is_listed


def test_admin_displays_and_accepts_times(naive, operator, schedules, declare, run_until_empty):
    @declare(max_attempts=1)
    def fail():
        raise ValueError("broken")

    fail.enqueue()
    run_until_empty()
    create_schedule("naive", DEFINITION, actor="ada")
    for model in ("queue", "worker", "deadletter", "schedule", "jobtype"):
        url_name = f"admin:django_pgbroker_{model}"
        page = operator.get(reverse(f"{url_name}_changelist")).content.decode()
        [link, *_] = re.findall(rf'href="(/admin/django_pgbroker/{model}/[^"?]*/change/)', page)
        assert operator.get(link).status_code == 200

    queue = Queue.objects.get(name="default")
    form = {"confirmed": "1", "reason": "their maintenance", "until": "2099-07-01T08:00"}
    operator.post(action_url("queue", queue, "pause"), form)
    queue.refresh_from_db()
    assert queue.resume_at == datetime(2099, 7, 1, 8, tzinfo=ZoneInfo(NEW_YORK))


@pytest.mark.parametrize("arguments", ["pgbroker_schedules list", "pgbroker_audit --since 2h"])
def test_commands_print_aware_times(naive, schedules, arguments, capsys):
    create_schedule("naive", DEFINITION, actor="ada")

    call_command(*arguments.split(), "--json")

    times = re.findall(r'_at": "([^"]+)"', capsys.readouterr().out)
    assert times
    assert all(datetime.fromisoformat(time).tzinfo for time in times)
