"""Real workers with default settings, in real time. Set ``DRILL_RELEASE=0.5.0`` to see that release fail."""

import os
import random
import re
import signal
import time
from datetime import timedelta
from itertools import pairwise

import pytest

from django_pgbroker import JobState, enqueue_many, set_limit
from django_pgbroker.models import ArchivedJob, Job, Schedule, ScheduleRun
from tests.compatibility.release import RELEASES, find_release
from tests.fixtures.schedules import Schedules
from tests.fixtures.worker_logs import CONNECTION_ERRORS, KILLED_CHILD_ERRORS, LEASE_ERRORS

pytestmark = pytest.mark.drill

SEED = int(os.environ.get("DRILL_SEED", "1"))
OURS, CELERYS = ["p1", "p2", "p3"], ["c1", "c2", "c3"]

#: Longer than it takes to report a stall.
LOAD_SECONDS = 380
GUARANTEE_SECONDS = 600


@pytest.fixture(autouse=True)
def choose_release(fleet):
    if release := os.environ.get("DRILL_RELEASE"):
        fleet.package = find_release(RELEASES[release])


class Drill:
    def __init__(self, fleet):
        self.fleet, self.draw = fleet, random.Random(SEED)
        for name in self.draw.sample(OURS + CELERYS, 6):
            fleet.start(name)
        self.schedules = Schedules(fleet.rows)
        self.schedules.add(job="tick", every=2, anchor=self.schedules.now.replace(microsecond=0))
        self.load = fleet.shop().start(f"fleet.load {SEED}")
        self.started_at = time.monotonic()

    def lose_login(self):
        names = self.fleet.elected
        self.fleet.set_login(names, "nologin")
        time.sleep(90)
        self.fleet.set_login(names, "login")

    def run_older_code(self):
        self.fleet.start(name := self.draw.choice(OURS), code=0)
        time.sleep(15)
        self.fleet.start(name)

    def pause_queue(self):
        ids = [self.fleet.worker_ids[name] for name in self.draw.sample(OURS, 2)]
        self.fleet.rows.run("""update pgbroker.worker set paused_queues = '["reports"]' where id = any (%s)""", ids)

    def restart_consumers(self):
        names = self.draw.sample(CELERYS, 2)
        for _ in range(12):
            (self.fleet.folder / f"restart-{self.draw.choice(names)}").touch()
            time.sleep(3)

    def freeze(self):
        process = self.fleet.processes[name := self.draw.choice(sorted(self.fleet.elected))]
        os.killpg(process.pid, signal.SIGSTOP)
        try:
            time.sleep(75)
        finally:
            os.killpg(process.pid, signal.SIGCONT)
        time.sleep(5)
        if process.poll() is not None:  # A process manager would restart a worker that has lost its leases.
            self.fleet.start(name)

    def end_load(self):
        """Return the longest time for which the schedule created no job."""
        time.sleep(max(self.started_at + LOAD_SECONDS - time.monotonic(), 0))
        (self.fleet.folder / "stop").touch()
        assert self.load.wait(60) == 0, self.load.output
        times = sorted([*ScheduleRun.objects.values_list("created_at", flat=True), self.schedules.now])
        Schedule.objects.update(is_enabled=False, disabled_at=times[-1])
        return max(after - before for before, after in pairwise(times))

    def list_silent_jobs(self):
        """Return the unfinished jobs that no email names, and that wait in the sequence of no such job."""
        named = Job.objects.filter(pk__in=re.findall(r"pgbroker_jobs show (\d+)", self.fleet.mail))
        sequences = set(named.values_list("sequence_id", flat=True)) - {None}
        return [job for job in Job.objects.exclude(pk__in=named) if job.sequence_id not in sequences]


def wait_for_none(read, deadline):
    """Return the types and states of the jobs that ``read`` still returns at the deadline."""
    while (jobs := read()) and time.monotonic() < deadline:
        time.sleep(1)
    return {(job.job_type.name, JobState(job.state).label) for job in jobs}


@pytest.mark.expects_errors(
    "maintenance.failed", "job.dead", *LEASE_ERRORS, *CONNECTION_ERRORS, *KILLED_CHILD_ERRORS, "celery.sidecar_exited"
)
def test_with_faults_every_job_finishes_or_is_reported(fleet):
    drill = Drill(fleet)
    fleet.shop(code=2).run("fleet.load")  # A web process had newer code, which was then rolled back.
    faults = [drill.lose_login, drill.run_older_code, drill.pause_queue, drill.restart_consumers, drill.freeze]
    for fault in drill.draw.sample(faults, len(faults)):
        fault()
    fleet.break_mail(fleet.elected)
    longest_gap = drill.end_load()
    silent = wait_for_none(drill.list_silent_jobs, drill.started_at + GUARANTEE_SECONDS)

    for flag in fleet.folder.glob("no-mail-*"):
        flag.unlink()
    for name in OURS:
        fleet.start(name, code=2)
    unfinished = wait_for_none(Job.objects.all, time.monotonic() + 120)

    restarts = sum(fleet.processes[name].output.count("Connection to broker lost") for name in CELERYS)
    print(f"{ArchivedJob.objects.count()} jobs, {restarts} restarts, {longest_gap=}, {silent=}, {unfinished=}")  # noqa: T201
    print(fleet.mail)  # noqa: T201
    assert (silent, unfinished, longest_gap < timedelta(minutes=1)) == (set(), set(), True)
    assert restarts
    # Only the at-most-once tasks in the two slots of a frozen worker may fail.
    failed = ArchivedJob.objects.exclude(state=JobState.COMPLETED).values_list("job_type__name", flat=True)
    assert list(failed) in ([], ["task"], ["task", "task"])


def assert_all_complete_quietly(fleet):
    assert wait_for_none(Job.objects.all, time.monotonic() + 120) == set()
    assert set(ArchivedJob.objects.values_list("state", flat=True)) == {JobState.COMPLETED}
    assert fleet.mail == ""
    assert not any("queue.stalled" in each.output for each in fleet.processes.values())


def test_without_faults_nothing_is_reported(fleet):
    longest_gap = Drill(fleet).end_load()

    assert_all_complete_quietly(fleet)
    print(f"{ArchivedJob.objects.count()} jobs, {longest_gap=}")  # noqa: T201


def test_a_deploy_and_fair_limited_queues_are_not_reported(fleet, declare):
    """Old jobs wait beside free slots, for two reasons.

    In ``default``, the only new worker runs a long job. A new type and a new version with another executor wait for it.
    In the other queues, a tenant with a low weight has the oldest jobs.
    """
    fair = {"reports": {"fair": True, "concurrency": 1}, "bills": {"fair": True}}
    fleet.queues += ",bills"
    fleet.settings = {"QUEUES": {"default": {}, **fair}, "TENANTS": {"*": {"weight": 1}, "large": {"weight": 10_000}}}
    for name in ("p1", "p2"):
        fleet.start(name)
    fleet.start("p1", code=2)
    set_limit("queue:bills", rate=3, per=1, actor="drill")
    report = declare("report")(lambda seconds: None)
    fleet.shop(code=2).run(f"fleet.deploy {LOAD_SECONDS}")
    tenants = ["small"] * 5 + ["large"] * LOAD_SECONDS * 3
    enqueue_many([report.using(queue=queue, tenant=tenant).s(0.33) for tenant in tenants for queue in fair])
    time.sleep(LOAD_SECONDS - 40)

    assert Job.objects.filter(queue__name="default").count() == 3
    assert set(Job.objects.filter(tenant__name="small").values_list("queue__name", flat=True)) == set(fair)
    assert_all_complete_quietly(fleet)
