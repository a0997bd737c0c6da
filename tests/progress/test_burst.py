"""Workers that cron starts run what is due."""

import itertools
import time
from contextlib import contextmanager, nullcontext
from datetime import timedelta
from types import SimpleNamespace

import pytest
from django.core.management import CommandError

from django_pgbroker import Constant, JobState, RateLimit
from django_pgbroker.maintenance import catching_up, scheduler
from django_pgbroker.models import ArchivedJob, Job, Schedule
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.worker import leftovers, supervisor
from tests.fixtures.schedules import NOON, Schedules
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow


def burst(site, flag="--burst"):
    site.command("pgbroker_worker", flag, "--types", "tests.*")


def add_due_schedule(rows, job, every=3600):
    due_at = Schedules(rows).now.replace(microsecond=0) - timedelta(seconds=5)
    return Schedules(rows).add(since=due_at, job=job, every=every, anchor=due_at)


@pytest.fixture
def ping(declare):
    return declare("tests.ping")(lambda: None)


@pytest.mark.parametrize("flag", ["--burst", "--until-empty"])
@pytest.mark.parametrize("leases", [2, 0], ids=["elected", "on standby"])
def test_a_due_schedule_runs_although_the_queue_is_empty(site, ping, monkeypatch, flag, leases):
    monkeypatch.setattr("django_pgbroker.maintenance.election.MAINTENANCE_PROCESSES", leases)
    add_due_schedule(site.rows, ping.name)
    burst(site, flag)
    assert ArchivedJob.objects.get().state == JobState.COMPLETED


def test_several_processes_run_it_once_and_exit(fleet, rows):
    add_due_schedule(rows, "tick")
    rows.job(rows.queue(), JobState.SCHEDULED, job_type_id=rows.job_type("tick"), due_in=86_400)
    fleet.shop().run("django pgbroker_worker --burst --processes 2 --types tick")
    assert (ArchivedJob.objects.get().state, Job.objects.get().state) == (JobState.COMPLETED, JobState.SCHEDULED)


def test_future_jobs_retries_and_the_jobs_of_other_workers_are_left(site, declare, ping, rows):
    fail = declare("tests.fail", retry=Constant(3600), sequence_key="a")(lambda: 1 / 0)
    handles = [fail.enqueue(), fail.enqueue(), ping.using(delay=86_400).enqueue(), ping.enqueue()]
    handles.append(ping.using(depends_on=[handles[-1]]).enqueue())
    rows.job(rows.queue(), JobState.RUNNING, job_type_id=rows.job_type(ping.name), lease_in=3600)
    burst(site)
    assert [each.status().label for each in handles] == ["scheduled", "parked", "scheduled", "completed", "completed"]


@pytest.mark.parametrize(("per", "patience", "left"), [(1, 60, 0), (3600, 0.1, 2)])
def test_it_waits_for_a_rate_limit_only_briefly(site, declare, monkeypatch, *, per, patience, left):
    monkeypatch.setattr(leftovers, "_PATIENCE_SECONDS", patience)
    limited = declare("tests.limited", rate_limit=RateLimit(1, per=per))(lambda: None)
    for _ in range(3):
        limited.enqueue()
    burst(site)
    assert Job.objects.count() == left


@pytest.mark.expects_errors("job.dead")
def test_a_failure_is_mailed_and_its_dependent_ends_in_the_same_run(site, declare, ping):
    failed = declare("tests.fail", max_attempts=1)(lambda: time.sleep(2) or 1 / 0).enqueue()
    dependent = ping.using(depends_on=[failed]).enqueue()
    burst(site)
    assert (dependent.status(), len(site.sent)) == (JobState.CANCELLED, 1)


def test_the_job_of_a_run_that_was_killed_runs_again(site, declare, rows):
    site.configure({"HEARTBEAT_SECONDS": 1})
    declare("tests.charge", version=2, upcasters={1: dict})(lambda order_id: None)
    gone, job_type = rows.worker(silent_for=70), rows.job_type("tests.charge")
    job_id = rows.job(rows.queue(), JobState.RUNNING, job_type_id=job_type, lease_in=-5, worker_id=gone, attempt=1)
    rows.run("update pgbroker.job set started_at = null")
    burst(site)
    assert rows.state_of(job_id) is JobState.COMPLETED


@pytest.mark.parametrize("flag", ["--until-empty", "--reload"])
def test_a_flag_that_keeps_it_running_is_refused(site, flag):
    with pytest.raises(CommandError, match=f"{flag}.*--burst"):
        site.command("pgbroker_worker", "--burst", flag)


@contextmanager
def locked(schedule_id):
    gateway = open_gateway("default", "test lock", idle_in_transaction_session_timeout="0")
    with gateway.connection as connection, connection.transaction():
        connection.execute("select from pgbroker.schedule where id = %s for update", [schedule_id])
        yield


@pytest.mark.parametrize("flag", ["--burst", "--until-empty"])
def test_it_waits_for_a_schedule_that_is_briefly_locked(site, ping, monkeypatch, flag):
    tick, ticks = scheduler.Scheduler.tick, itertools.count()
    schedule_id = add_due_schedule(site.rows, ping.name)

    def tick_while_locked(*arguments):
        with locked(schedule_id) if next(ticks) < 5 else nullcontext():
            return tick(*arguments)

    monkeypatch.setattr(scheduler.Scheduler, "tick", tick_while_locked)
    monkeypatch.setattr("django_pgbroker.maintenance.runner._REQUEST_LOCK_SECONDS", 60)
    monkeypatch.setattr("django_pgbroker.maintenance.election.MAINTENANCE_PROCESSES", 0)
    burst(site, flag)
    assert ArchivedJob.objects.get().state == JobState.COMPLETED


def test_a_schedule_that_stays_locked_is_left_for_the_next_run(site, ping):
    with locked(add_due_schedule(site.rows, ping.name)):
        burst(site)
    assert not ArchivedJob.objects.exists()
    burst(site)
    assert ArchivedJob.objects.get().state == JobState.COMPLETED


@pytest.fixture
def tick_at(site, schedules):
    """Run the scheduler of a long run, this many seconds after noon."""
    schedules.set_clock(NOON)
    task = catching_up.adapt_to_burst([scheduler.Scheduler])[0]()
    task.tick(site.gateway, 100)

    def tick_at(seconds, batch=100):
        schedules.set_clock(NOON + timedelta(seconds=seconds))
        task.tick(site.gateway, batch)

    return tick_at


@pytest.mark.parametrize("cause", ["lock", "error", "full batch"])
def test_a_schedule_that_a_tick_left_out_does_not_wait_for_the_next_minute(schedules, tick_at, declare, cause):
    schedules.add("first", every=60, anchor=NOON)
    late = schedules.add("late", every=60, anchor=NOON, misfire="skip", job="tests.late")
    declare("tests.late")((lambda required: None) if cause == "error" else (lambda: None))
    with locked(late) if cause == "lock" else nullcontext():
        tick_at(0, batch=1 if cause == "full batch" else 100)
    assert schedules.made(late) == []
    registry.forget("tests.late")
    declare("tests.late")(lambda: None)
    tick_at(6)
    assert schedules.made(late) == [NOON]


@pytest.mark.parametrize("hold", [nullcontext, locked])
def test_a_long_run_enqueues_once_a_minute(schedules, tick_at, hold):
    frequent, counts = schedules.add(every=10, anchor=NOON), []
    with hold(schedules.add("other", every=3600, anchor=NOON)):
        for seconds in (0, 30, 60, 90):
            tick_at(seconds)
            counts.append(len(schedules.made(frequent)))
    assert counts == [1, 1, 7, 7]


@pytest.mark.parametrize("scheduled", ["tests.slow", "tests.parent"])
def test_a_job_that_outlasts_its_schedules_interval_does_not_keep_it_running(site, declare, rows, scheduled):
    slow = declare("tests.slow")(lambda: time.sleep(3))
    declare("tests.parent")(lambda: slow.enqueue().id)
    add_due_schedule(rows, scheduled, every=1)
    burst(site)
    assert ArchivedJob.objects.filter(job_type__name=slow.name, state=JobState.COMPLETED).exists()


def test_schedules_continue_while_it_waits_for_a_rate_limit(site, declare, rows, monkeypatch):
    monkeypatch.setattr(catching_up, "BURST_INTERVAL_SECONDS", 1)
    monkeypatch.setattr(leftovers, "_PATIENCE_SECONDS", 60)
    limited = declare("tests.limited", rate_limit=RateLimit(1, per=3600))(lambda: None)
    handles, runs = [limited.enqueue(), limited.enqueue()], []

    @declare("tests.count")
    def count():
        runs.append(time.monotonic())
        if runs[-1] - runs[0] > 3:
            monkeypatch.setattr(leftovers, "_PATIENCE_SECONDS", 0)
            Schedule.objects.all().delete()

    add_due_schedule(rows, count.name, every=1)
    burst(site)
    assert not Schedule.objects.exists()
    assert [each.status().label for each in handles] == ["completed", "parked"]


def count_runs(runs, *, is_burst):
    """Supervise two processes, as for two databases. The second waits for three runs of the first, or for a second."""
    runs.touch()
    scripts = {
        1: 'echo >> "$0"',
        2: 'for _ in $(seq 300); do [ $(wc -l < "$0") -ge 3 ] && exit; sleep 0.1; done' if is_burst else "sleep 1",
    }
    processes = supervisor.Supervisor(
        2, lambda number, _: ["sh", "-c", scripts[number], runs], until_empty=True, is_burst=is_burst
    )
    assert processes.run() == 0
    return min(len(runs.read_text()), 3)


@pytest.mark.parametrize("is_burst", [True, False])
def test_a_process_that_has_finished_starts_again_while_another_is_busy(tmp_path, monkeypatch, is_burst):
    monkeypatch.setattr(supervisor, "BURST_INTERVAL_SECONDS", 0.1)
    assert count_runs(tmp_path / "runs", is_burst=is_burst) == (3 if is_burst else 1)


def test_a_process_that_exits_just_after_the_full_minute_does_not_skip_that_minute(tmp_path, monkeypatch):
    def read_clock():
        return 60 * min(len((tmp_path / "runs").read_text()), 2) + 1

    monkeypatch.setattr(supervisor, "time", SimpleNamespace(time=read_clock, monotonic=read_clock))
    assert count_runs(tmp_path / "runs", is_burst=True) == 3


def test_schedules_continue_during_a_long_job(site, declare, ping, rows):
    @declare(max_attempts=1)
    def long():
        time.sleep(2)
        add_due_schedule(rows, ping.name)
        wait_until(ArchivedJob.objects.exists, "the scheduled job runs")

    long.enqueue()
    burst(site)
    assert list(ArchivedJob.objects.values_list("state", flat=True)) == [JobState.COMPLETED] * 2


def test_a_short_run_alerts_about_a_queue_that_it_does_not_serve(site, ping, rows):
    rows.job(rows.queue("exports"), job_type_id=rows.job_type(ping.name), due_in=-600)
    site.command("pgbroker_worker", "--burst", "--types", "tests.*", "--queues", "default")
    assert ["exports" in each.subject for each in site.sent] == [True]


def test_a_celery_project_exits_with_its_child_processes(fleet):
    (fleet.folder / "send.py").write_text("import django\ndjango.setup()\nfrom fleet.jobs import task\ntask.delay()")
    fleet.shop().run("send")
    fleet.shop().run("django pgbroker_worker --burst --child-processes 1")
    assert ArchivedJob.objects.get().state == JobState.COMPLETED
