"""A declared schedule runs, or the process that starts says why not."""

import logging
import threading
from contextlib import contextmanager
from io import StringIO

import pytest
from django.core.management import call_command
from django.core.management.sql import emit_post_migrate_signal

from django_pgbroker import create_schedule, job, sync_schedules
from django_pgbroker.checks import check_settings
from django_pgbroker.in_process.runner import InProcessWorkers
from django_pgbroker.models import Schedule
from django_pgbroker.operations.schedules import working_copy
from django_pgbroker.operations.schedules.health import lacks_scheduler
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.connections import open_connection
from django_pgbroker.service import report
from django_pgbroker.worker.options import QueueShare, WorkerOptions
from tests import factories
from tests.maintenance.waiting import wait_until
from tests.messages import mentions

pytestmark = pytest.mark.usefixtures("broker_database")

DAILY = {"job": "t.tick", "cron": "0 0 1 1 *"}


@pytest.fixture(autouse=True)
def declare(settings, monkeypatch, caplog):
    monkeypatch.setattr(report, "_GRACE_SECONDS", 0)
    monkeypatch.setattr(report, "_WAIT_SECONDS", 60)
    caplog.set_level(logging.WARNING, "django_pgbroker")
    job("t.tick")(lambda: None)

    def declare(**schedules):
        settings.PGBROKER = {"SCHEDULES": schedules, "POLL_MAX_SECONDS": 0.1}

    yield declare
    registry.forget("t.tick")


def logged(caplog, event):
    return [record for record in caplog.records if getattr(record, "event", "") == event]


@contextmanager
def running(kind):
    if kind == "in_process":
        workers = InProcessWorkers()
        thread = threading.Thread(target=workers.run)
        thread.start()
        try:
            yield
        finally:
            workers.stop()
            thread.join(60)
    else:
        options = {"worker": ["--until-empty", "--no-maintenance", "--queues=default"], "scheduler": ["--once"]}
        call_command(f"pgbroker_{kind}", *options[kind])
        yield
    for thread in threading.enumerate():
        if thread.name == "pgbroker-setup-checks":
            thread.join(60)


def stored():
    return {each.name: each.definition["cron"] for each in Schedule.objects.active()}


@pytest.mark.parametrize("kind", ["worker", "scheduler", "in_process"])
@pytest.mark.parametrize("debug", [True, False])
def test_a_process_syncs_with_debug_and_warns_without(declare, settings, caplog, kind, debug):
    declare(changed=DAILY, removed=DAILY)
    sync_schedules()
    before = stored()
    declare(changed=DAILY | {"cron": "0 0 2 1 *"}, new=DAILY)
    settings.DEBUG = debug

    with running(kind):
        wait_until(lambda: stored() != before or logged(caplog, "schedule.out_of_sync"), "it syncs or warns")

    assert stored() == ({"changed": "0 0 2 1 *", "new": "0 0 1 1 *"} if debug else before)
    assert len(logged(caplog, "schedule.out_of_sync")) == (not debug)


@pytest.fixture
def start_in(declare, settings, monkeypatch, tmp_path):
    """Return a function that acts as a new process of a working copy: a worker with ``DEBUG``, or ``migrate``."""
    settings.DEBUG = True

    def start_in(folder, kind="scheduler", **days):
        monkeypatch.setattr(working_copy, "_synced", {})
        monkeypatch.setattr(working_copy, "cache_from_source", str)
        monkeypatch.setattr("example_project.settings.__file__", str(tmp_path / folder / "settings.py"))
        declare(**{name: DAILY | {"cron": f"0 0 {day} 1 *"} for name, day in days.items()})
        if kind == "migrate":
            sync_schedules()
        else:
            with running(kind):
                pass
        return {name: int(cron.split()[2]) for name, cron in stored().items()}

    return start_in


@pytest.mark.parametrize("has_run_before", [False, True])
def test_older_code_with_debug_undoes_nothing_and_warns(start_in, caplog, has_run_before):
    start_in("old" if has_run_before else "new", changed=1, removed=1)
    deployed = start_in("new", "migrate", changed=2, added=1)

    for kind in ("worker", "scheduler"):
        assert start_in("old", kind, changed=1, removed=1) == deployed == {"changed": 2, "added": 1}
    assert len(logged(caplog, "schedule.out_of_sync")) == 2


def test_a_developers_edits_take_effect_beside_the_schedules_of_others(start_in):
    start_in("mine", changed=1, removed=1)
    start_in("theirs", changed=1, removed=1, other=1)

    assert start_in("mine", changed=2, added=1) == {"changed": 2, "added": 1, "other": 1}
    assert start_in("mine", removed=3) == {"removed": 3, "other": 1}
    assert start_in("mine") == {"other": 1}


def test_a_schedule_that_only_migrate_has_seen_is_changed_but_not_removed(start_in):
    start_in("mine", "migrate", changed=1, newer=1)

    assert start_in("mine", changed=2) == {"changed": 2, "newer": 1}


def test_a_damaged_record_removes_nothing(start_in, tmp_path):
    start_in("mine", kept=1)
    [record] = tmp_path.rglob("*.json")
    record.write_text("[[1")

    assert start_in("mine", added=1) == {"kept": 1, "added": 1}


def test_removing_the_last_schedule_takes_effect(declare):
    declare(last=DAILY)
    sync_schedules()
    declare()

    emit_post_migrate_signal(0, False, "default")

    assert not stored()


@pytest.mark.parametrize("kind", ["worker", "scheduler"])
def test_a_schedule_whose_queue_no_worker_serves(declare, caplog, kind):
    declare(nightly=DAILY | {"queue": "reports"})

    with running(kind):
        [record] = logged(caplog, "worker.unserved_queues")

    assert "reports" in record.fields["queues"]


def test_an_in_process_worker_lists_unknown_types_but_a_scheduler_does_not(caplog):
    factories.JobFactory(job_type=factories.JobTypeFactory(name="t.gone"))

    with running("scheduler"):
        assert not logged(caplog, "worker.unknown_types")
    with running("in_process"):
        wait_until(lambda: logged(caplog, "worker.unknown_types"), "it warns")


def test_a_worker_without_maintenance_warns_if_nothing_runs_the_schedules(declare, caplog):
    declare(nightly=DAILY)
    assert not lacks_scheduler("default")
    sync_schedules()
    with open_connection("default", "maintenance scheduler"):
        assert not lacks_scheduler("default")
    wait_until(lambda: lacks_scheduler("default"), "the session has ended")

    options = WorkerOptions((QueueShare("default"),), max_connections=20)
    with (
        open_connection("default", "maintenance reaper"),
        report.checking_setup([options], report.connections.close_all, print, with_maintenance=False),
    ):
        assert len(logged(caplog, "schedule.no_scheduler")) == 1


def test_migrate_prints_why_a_schedule_was_skipped(declare):
    create_schedule("taken", DAILY, actor="ada")
    declare(taken=DAILY, typo=DAILY | {"job": "t.tock"})

    emit_post_migrate_signal(1, False, "default", stdout=(stdout := StringIO()))

    assert mentions(stdout.getvalue(), "taken", "manually", "typo", "t.tock", "pgbroker_schedules sync")


def test_a_check_says_that_inline_mode_runs_no_schedules(settings):
    for schedules, expected in (({}, []), ({"nightly": DAILY}, ["django_pgbroker.I003"])):
        settings.PGBROKER = {"INLINE": True, "SCHEDULES": schedules}

        assert [each.id for each in check_settings(None)] == expected
