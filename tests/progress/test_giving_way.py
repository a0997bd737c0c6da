"""A worker that can't do a part of maintenance gives way to one that can."""

import threading
from collections import Counter

import pytest

from django_pgbroker.maintenance import timing
from django_pgbroker.maintenance.base import MaintenanceTask, TickResult
from django_pgbroker.maintenance.election import Election
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.scheduler import ScheduleRetrier
from django_pgbroker.models import ScheduleRun
from tests.fixtures.schedules import Schedules
from tests.maintenance.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.expects_errors("maintenance.failed", "OperationalError")]


class Trio:
    """Three workers with the tasks "a" and "b". ``broken`` and ``runs`` have entries such as "a0"."""

    def __init__(self):
        self.broken, self.runs, self.runners = set(), Counter(), []
        self.fault = "select 1 / 0"

    def make_task(self, task_name, number):
        trio = self

        class Task(MaintenanceTask):
            name, interval_seconds, in_transaction = task_name, 0.05, False

            def tick(self, gateway, batch):
                if f"{task_name}{number}" in trio.broken:
                    gateway.connection.execute(trio.fault)
                trio.runs[f"{task_name}{number}"] += 1
                trio.runs[task_name] += 1
                return TickResult(0)

        return Task

    @property
    def elected(self):
        return [number for number, runner in enumerate(self.runners) if runner.is_elected()]

    def wait_for(self, name, times=3):
        before = self.runs[name]
        wait_until(lambda: self.runs[name] >= before + times, f"{name} runs")

    def wait_until_all_have_failed(self):
        wait_until(lambda: all(each.list_failures() for each in self.runners), "each has tried")


@pytest.fixture
def trio(start, monkeypatch, settings):
    settings.PGBROKER = {"HEARTBEAT_SECONDS": 2, "LEASE_SECONDS": 120}
    monkeypatch.setattr(timing, "_STANDBY_RETRY_SECONDS", 1)
    trio, stopping = Trio(), threading.Event()
    for number in range(3):
        worker = start().worker
        wait_until(lambda: worker.health.worker_id, "the worker starts")  # noqa: B023
        tasks = [trio.make_task(name, number) for name in "ab"]
        trio.runners.append(MaintenanceRunner("default", tasks, stopping, election=Election(worker, ())))
        trio.runners[-1].start()
        wait_until(lambda: trio.elected == [0, 1][: len(trio.runners)], "the first two are elected")
    yield trio
    stopping.set()
    assert all(each.join() for each in trio.runners)


@pytest.mark.parametrize("fault", ["select 1 / 0", "select pg_terminate_backend(pg_backend_pid())"])
def test_the_healthy_worker_takes_over(trio, fault):
    trio.fault, trio.broken = fault, {"a0", "a1"}
    wait_until(lambda: trio.elected == [2], "the others give way")
    trio.wait_for("a2")


def test_if_all_fail_the_leases_stay_until_any_of_them_recovers(trio):
    trio.broken = {"a0", "a1", "a2"}
    trio.wait_until_all_have_failed()
    wait_until(lambda: len(trio.elected) == 2, "two are elected again")
    trio.wait_for("b", 200)  # Long enough for every worker to have asked twice.
    elected = trio.elected
    for _ in range(10):
        trio.wait_for("b", 20)
        assert trio.elected == elected

    [standby] = {0, 1, 2} - set(elected)
    trio.broken.remove(f"a{standby}")
    wait_until(lambda: trio.elected == [standby], "the recovered worker takes over")


def test_workers_that_fail_at_different_tasks_complement_each_other(trio):
    trio.broken = {"a0", "a1", "b2"}
    trio.wait_until_all_have_failed()
    wait_until(lambda: trio.elected == [0, 1, 2], "both groups are elected")
    trio.wait_for("a")
    trio.wait_for("b")


def test_a_schedule_that_this_process_cannot_enqueue_counts_until_another_has(rows, gateway):
    Schedules(rows).insert("broken", "{}", Schedules(rows).now)
    rows.run("update pgbroker.schedule set failures = 1, failure = 'no storage'")
    task = ScheduleRetrier()
    for _ in range(2):
        task.tick(gateway, 10)
    assert task.failed_parts
    rows.run("update pgbroker.schedule set failures = 0, failure = null")
    task.tick(gateway, 10)
    assert not task.failed_parts


@pytest.fixture
def elected(fleet):
    fleet.settings = {"HEARTBEAT_SECONDS": 2, "LEASE_SECONDS": 120}
    for name in ("p1", "p2", "p3"):
        fleet.start(name)
    wait_until(lambda: len(fleet.elected) == 2, "two are elected")
    return fleet.elected


def test_schedules_continue_when_the_elected_workers_lose_their_login(fleet, elected, rows):
    fleet.set_login(elected, "nologin")
    schedules = Schedules(rows)
    schedules.add(job="tick", every=1, anchor=schedules.now.replace(microsecond=0))
    wait_until(lambda: ScheduleRun.objects.count() > 3, "the schedule runs")


def test_an_alert_arrives_when_the_elected_workers_have_no_mail(fleet, elected, rows):
    fleet.break_mail(elected)
    rows.job(rows.queue("exports"), job_type_id=rows.job_type("tick"), due_in=-600)
    wait_until(lambda: "exports" in fleet.mail, "the alert arrives", 90)
    assert rows.one("select extract(epoch from pause) from pgbroker.alert_channel where name = 'email'") == 60
