"""With default settings, both maintenance processes fail together with a busy worker."""

import json
import signal
import time
from contextlib import ExitStack
from datetime import timedelta
from itertools import pairwise

import pytest

from django_pgbroker import JobState
from django_pgbroker.models import Execution, ScheduleRun, Worker
from django_pgbroker.models.clock import Clock
from tests.compatibility.release import ROOT, Shop
from tests.fixtures.schedules import Schedules
from tests.maintenance.connections import rows
from tests.maintenance.waiting import wait_until
from tests.pgbouncer.conftest import start_bouncer
from tests.worker.handlers import declare
from tests.worker_processes.processes import database_of_this_run

__all__ = ["declare", "rows", "start_bouncer"]

pytestmark = pytest.mark.drill

SETTINGS = """
import json, os
SECRET_KEY = "drill"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "django_pgbroker", "fleet"]
DATABASES = {"default": json.loads(os.environ["DATABASE"])}
"""

JOBS = """
import os, time
from django_pgbroker import job

job("tick")(lambda: None)
job("long")(lambda: time.sleep(300))
if os.environ["EXTRA"]:
    job("extra")(lambda: None)
"""


@pytest.mark.parametrize("setup", ["direct", "pgbouncer", "other job types"])
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["kill", "freeze"])
def test_jobs_return_and_no_scheduled_run_is_lost(rows, start_bouncer, tmp_path, declare, *, setup, fault):
    (tmp_path / "fleet").mkdir()
    for name, text in {"settings.py": SETTINGS, "fleet/__init__.py": "", "fleet/jobs.py": JOBS}.items():
        (tmp_path / name).write_text(text)
    database = start_bouncer(10).database if setup == "pgbouncer" else database_of_this_run()
    holders = Worker.objects.filter(maintains_until__gt=Clock()).values_list("process_id", flat=True)
    schedules, first_runs = Schedules(rows), {}

    def add_schedule(name, grace):
        at = schedules.now.replace(microsecond=0) + timedelta(seconds=5)
        job = "extra" if setup == "other job types" else "tick"
        schedules.add(name, at, job=job, every=2, anchor=at, misfire="skip", grace=grace)
        first_runs[name] = at

    with ExitStack() as cleanup:

        def start(extra="", queue="default"):
            environment = {"DJANGO_SETTINGS_MODULE": "settings", "DATABASE": json.dumps(database), "EXTRA": extra}
            command = f"django pgbroker_worker --queues {queue}"
            process = Shop(ROOT, tmp_path, environment, cleanup).start(command)
            wait_until(Worker.objects.filter(process_id=process.pid).exists, "the worker registers")
            return process

        extra = "1" if setup == "other job types" else ""
        victims = [start(extra=extra), start(extra=extra)]
        wait_until(lambda: holders.count() == 2, "both are elected")
        victims.append(start(queue="long", extra=extra))
        standby = start(extra=extra)
        start()
        add_schedule("usual", 60)
        if setup == "direct":
            add_schedule("strict", 30 if fault == signal.SIGSTOP else 4)  # A frozen scheduler can hold its lock.
        handle = declare("long", queue="long")(lambda: None).enqueue()
        wait_until(lambda: handle.status() is JobState.RUNNING and ScheduleRun.objects.exists(), "the fleet works")
        assert holders.count() == 2 + bool(extra)
        assert {victims[0].pid, victims[1].pid} <= set(holders.all())

        for each in victims:
            each.send_signal(fault)
        failed_at = time.monotonic()
        wait_until(lambda: standby.pid in holders.all(), "a standby takes over")
        takeover = time.monotonic() - failed_at
        wait_until(Execution.objects.filter(job_id=handle.id).exists, "the job is reclaimed", 60 - takeover)
        print(f"Takeover: {takeover:.1f}s. Reclaim: {time.monotonic() - failed_at:.1f}s.")  # noqa: T201
        assert handle.status() in (JobState.PENDING, JobState.SCHEDULED)

        now = schedules.now
        for name, first in first_runs.items():
            runs = ScheduleRun.objects.filter(schedule__name=name, job_id__isnull=False)
            wait_until(runs.filter(scheduled_for__gt=now).exists, "the schedule runs")
            times = sorted(runs.values_list("scheduled_for", flat=True))
            assert (times[0], {b - a for a, b in pairwise(times)}) == (first, {timedelta(seconds=2)})
