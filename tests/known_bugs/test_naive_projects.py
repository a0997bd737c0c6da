"""Projects with ``USE_TZ = False``.

In django-celery-beat and django-q, the first comparison of a naive and an aware datetime crashed the scheduler.
django_pgbroker's datetimes are always aware, whatever the setting. Only times typed in the admin are interpreted in
Django's time zone.
"""

import re
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from django.core.management import call_command
from django.urls import reverse

from django_pgbroker import (
    backfill_schedule,
    create_schedule,
    disable_schedule,
    edit_schedule,
    enable_schedule,
    run_schedule_now,
)
from django_pgbroker.models import Execution, Job, Queue, Schedule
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
    assert backfill_schedule("naive", NOON - HOUR, NOON, actor="ada").made == (NOON - HOUR / 4,)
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
