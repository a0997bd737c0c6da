"""Celery's ``beat_schedule`` as declared schedules."""

from datetime import UTC, datetime, timedelta

import pytest
from celery import signals
from celery.beat import BeatLazyFunc, Service
from celery.schedules import BaseSchedule, crontab, schedule
from django.core.checks import run_checks

from django_pgbroker import run_schedule_now, sync_schedules
from django_pgbroker.contrib import celery as adapter
from django_pgbroker.contrib.celery import beat
from django_pgbroker.models import Job
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs


@pytest.fixture(autouse=True)
def _enable(app, settings):
    registry.load_later(None)  # Changing a setting would read the entries.
    settings.PGBROKER = {**settings.PGBROKER, "CELERY_BEAT": True}
    load_again()


def load_again():
    """Read the entries when they are next needed, as a new process would."""
    registry.forget(beat.JOB_TYPE)
    adapter.install()


def find_specs():
    return {each.name: each.spec for each in registry.get(beat.JOB_TYPE).schedules}


def find_errors():
    return [each.msg for each in run_checks() if each.id == "django_pgbroker.E024"]


def only_celery(names):
    return [name for name in names if name.startswith("celery:")]


def test_a_schedule_sends_the_task_with_its_arguments_and_options(app, echo):
    options = {"queue": "reports", "priority": 3, "task_id": "nightly", "expires": 600}
    entry = {"task": echo.name, "args": [BeatLazyFunc(str.upper, "lazy")], "kwargs": {"to": 1}, "options": options}
    app.conf.beat_schedule = {"Nightly report": {**entry, "schedule": crontab(0, 3)}}

    assert only_celery(sync_schedules().created) == ["celery:Nightly report"]
    run_schedule_now("celery:Nightly report", actor="test")
    run_jobs(beat.JOB_TYPE)

    job = Job.objects.get()
    assert (job.job_type.name, job.queue.name, job.priority) == (echo.name, "reports", 3)
    run_jobs()
    assert app.AsyncResult("nightly").get() == [["LAZY"], {"to": 1}]
    assert find_specs()["celery:Nightly report"].as_json()["expires"] == 600
    assert find_errors() == []


def test_a_failed_attempt_sends_nothing(app, echo, monkeypatch):
    app.conf.beat_schedule = {"often": {"task": echo.name, "schedule": 60}}
    send = echo.apply_async
    monkeypatch.setattr(echo, "apply_async", lambda *args, **kwargs: send(*args, **kwargs) / 0)
    sync_schedules()
    run_schedule_now("celery:often", actor="test")

    [attempt] = run_jobs(raise_errors=False)

    assert attempt.error
    assert Job.objects.get().job_type.name == beat.JOB_TYPE


def test_added_and_default_entries_and_any_name_become_schedules(app):
    app.conf.result_backend = app.backend_cls = "disabled"
    app.conf.beat_schedule = {name: {"task": "other.task", "schedule": 5} for name in ("a\nb", "x" * 300, "x" * 301)}

    def add(sender, **_):
        sender.add_periodic_task(30.0, sender.signature("shop.echo", ["hi"]))

    app.on_after_finalize.connect(add)

    names = only_celery(sync_schedules().created)
    assert len(names) == 5
    assert {"celery:celery.backend_cleanup", "celery:shop.echo('hi')"} < set(names)
    run_schedule_now(next(name for name in names if name.startswith(r"celery:a\nb")), actor="test")
    run_jobs(beat.JOB_TYPE)
    assert Job.objects.get().job_type.name == "other.task"


def test_a_deploy_changes_and_removes_entries(app, echo):
    app.conf.beat_schedule = {name: {"task": echo.name, "schedule": 60} for name in ("kept", "changed", "removed")}
    sync_schedules()
    run_schedule_now("celery:removed", actor="test")

    del app.conf.beat_schedule["removed"]
    app.conf.beat_schedule["changed"]["schedule"] = 120
    load_again()
    report = sync_schedules()

    assert (report.changed, report.removed) == (["celery:changed"], ["celery:removed"])
    [attempt] = run_jobs(raise_errors=False)
    assert isinstance(attempt.error, LookupError)


@pytest.mark.parametrize("zone", ["UTC", "Asia/Kolkata", None])
def test_the_next_runs_are_those_of_celery(app, settings, monkeypatch, zone):
    settings.TIME_ZONE = "Asia/Tokyo"
    app.conf.timezone = zone
    patterns = [
        crontab(),
        crontab(minute="*/7", hour="*/5,8-10"),
        crontab(minute=30, hour=7, day_of_week="fri-mon"),
        crontab(minute=0, hour=0, day_of_month=13, day_of_week="fri"),
        crontab(minute=0, hour="*/6", day_of_month="*/10", month_of_year="*/3"),
        crontab(minute=[1, 2], hour=23, day_of_month="1-7", day_of_week="*/2"),
    ]
    app.conf.beat_schedule = {str(index): {"task": "t", "schedule": each} for index, each in enumerate(patterns)}
    specs = find_specs()

    for index, pattern in enumerate(patterns):
        last = datetime(2030, 1, 30, 22, 58, tzinfo=UTC)
        for ours in specs[f"celery:{index}"].recurrence.list_next(last, 12):
            local = last.astimezone(app.timezone)
            monkeypatch.setattr(pattern, "nowfun", lambda local=local: local)
            assert ours == last + pattern.remaining_estimate(local), pattern
            last = ours


@pytest.mark.parametrize("interval", [90, 90.0, timedelta(seconds=90), schedule(90)])
def test_intervals_are_converted(app, interval):
    app.conf.beat_schedule = {"often": {"task": "t", "schedule": interval}}

    assert find_specs()["celery:often"].recurrence.every == timedelta(seconds=90)


class Custom(crontab):
    pass


@pytest.mark.parametrize(
    "fields",
    [
        {"schedule": 0.5},
        {"schedule": Custom()},
        {"schedule": BaseSchedule()},
        {"schedule": "daily"},
        {"schedule": None},
        {"schedule": crontab(nowfun=datetime.now)},
        {"relative": True},
        {"task": None},
        {"typo": 1},
    ],
)
def test_an_entry_that_cannot_be_converted_is_an_error(app, fields):
    app.conf.beat_schedule = {"odd one": {"task": "t", "schedule": 60, **fields}}

    [message] = find_errors()

    assert "'odd one'" in message


def test_a_name_that_differs_between_processes_is_an_error(app, echo):
    app.add_periodic_task(60, echo.s(BeatLazyFunc(str)))

    [message] = find_errors()

    assert "name=" in message


def test_the_database_scheduler_is_an_error(app):
    app.conf.beat_scheduler = "django_celery_beat.schedulers:DatabaseScheduler"

    [message] = find_errors()

    assert "django-celery-beat" in message


def test_beat_starts_only_without_the_setting(app, settings):
    with pytest.raises(SystemExit, match="CELERY_BEAT"):
        signals.beat_init.send(sender=Service(app))

    settings.PGBROKER = {}
    load_again()
    app.conf.beat_schedule = {"often": {"task": "t", "schedule": 60}}
    signals.beat_init.send(sender=Service(app))
    assert registry.find(beat.JOB_TYPE) is None
