"""During a deploy, jobs and schedules wait for a process whose code knows them."""

from datetime import timedelta

import pytest
from django.core.management import CommandError, call_command

from django_pgbroker import JobState
from django_pgbroker.maintenance.scheduler import ScheduleRetrier
from django_pgbroker.models import Execution, Job
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.workers import check_versions
from django_pgbroker.registry import JobType, registry
from tests.fixtures.schedules import NOON


def forget(name):
    for each in {"tests.charge", name}:
        registry.forget(each)


@pytest.mark.parametrize("options", [{}, {"atomic": True}, {"aliases": ["tests.old_name"]}])
def test_newer_job_version_waits_for_newer_worker_without_using_attempt(declare, run_until_empty, options):
    def old(order):
        return "old"

    def new(order, currency="EUR"):
        return currency

    name = options.get("aliases", ["tests.charge"])[0]
    newer = declare(name, version=2, max_attempts=1)(new).enqueue(order=1, currency="USD")
    registry.forget(name)
    declare("tests.other", version=9)(lambda: None)
    current = declare("tests.charge", **options)(old).enqueue(order=2)

    assert run_until_empty(concurrency=1) == 0

    assert current.result() == "old"
    assert (newer.status(), Job.objects.get().attempt) == (JobState.PENDING, 0)
    assert not Execution.objects.filter(job_id=newer.id).exists()
    forget(name)
    declare("tests.charge", version=3, **options)(new)
    run_until_empty()
    forget(name)
    assert newer.result() == "USD"


def test_the_doctor_reports_a_newer_version_and_the_run_command_refuses_it(declare, gateway, rows):
    handle = declare("tests.charge", version=2)(lambda: 1).enqueue()
    assert check_versions(CheckContext("default", gateway)).level is Level.OK
    rows.run("update pgbroker.job_payload set version = 3")

    found = check_versions(CheckContext("default", gateway))
    with pytest.raises(CommandError):
        call_command("pgbroker_run", str(handle.id))

    assert found.level is Level.WARNING
    assert found.figures == {"newer": [{"job_type": "tests.charge", "version": 3, "waiting": 1}]}
    assert (handle.status(), Job.objects.get().attempt) == (JobState.PENDING, 0)


def test_new_worker_unparks_its_job_types_without_maintenance(declare, run_until_empty, rows):
    handle = declare("tests.new")(lambda: 1).enqueue()
    rows.run("update pgbroker.job set state = 4, parked_reason = 4, parked_on = -job_type_id")
    run_until_empty()
    assert handle.status() is JobState.COMPLETED


def test_newer_process_enqueues_scheduled_run_that_older_one_could_not(schedules, gateway):
    schedules.set_clock(NOON)
    schedule = schedules.add(job="tests.new", cron="0 * * * *")
    old = ScheduleRetrier()
    for minutes in (0, 1, 2):
        schedules.set_clock(NOON + timedelta(minutes=minutes))
        schedules.tick()
    delayed = schedules.state(schedule, "failures", "wake_at")
    assert old.tick(gateway, 100).moved == 0
    assert schedules.state(schedule, "failures", "wake_at") == delayed

    registry.register(JobType("tests.new", lambda: None))
    try:
        assert old.tick(gateway, 100).moved == 0, "each process tries a run once"
        assert [ScheduleRetrier().tick(gateway, 100).moved for _ in range(2)] == [1, 0]
    finally:
        registry.forget("tests.new")
    assert (schedules.made(schedule), schedules.state(schedule, "failures")) == ([NOON], 0)
