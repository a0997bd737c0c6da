"""Two Celery workers run thousands of tasks while their processes are killed and PostgreSQL restarts."""

import os
import random
import signal
import time
from collections import Counter

import pytest
from celery import chain
from django.db import connection, transaction

import django_pgbroker as broker
from django_pgbroker import JobState, jobs_for
from django_pgbroker.models import ArchivedJob, Job
from tests.celery_worker.workers import processes_of, sidecar_of
from tests.fault_injection.test_outages import stop
from tests.fixtures.worker_logs import CONNECTION_ERRORS, KILLED_CHILD_ERRORS, LEASE_ERRORS
from tests.maintenance.waiting import wait_until
from tests.worker_processes.processes import SHORT_LEASE

pytestmark = [pytest.mark.slow, pytest.mark.drill]

KILLS = ["child", "main", "child", "group", "sidecar"]
RESTARTS = {"fast restart": signal.SIGINT, "immediate restart": signal.SIGQUIT}
FAULTS = [*KILLS, "fast restart", *KILLS, "immediate restart", *KILLS]

#: How many tasks and chains are sent before each fault.
BATCH = 200

SLOTS = 2


class Drill:
    def __init__(self, site, server):
        self.site, self.server = site, server
        self.random = random.Random(0)
        #: The ID of each task, which is also its name in the records, and its Celery task name.
        self.tasks = {}
        self.chains = []
        self.workers = [self.start_worker(), self.start_worker()]

    def start_worker(self):
        return self.site.start(f"-c {SLOTS}", **SHORT_LEASE)

    def wait_until(self, is_reached, what):
        """Meanwhile, replace the workers that have exited, as a supervisor would."""

        def supervise():
            self.workers = [each if each.is_alive else self.start_worker() for each in self.workers]
            return is_reached()

        wait_until(supervise, what, seconds=180)

    def make_task(self, *kinds):
        name, kind = f"task-{len(self.tasks)}", self.random.choice(kinds)
        self.tasks[name] = kind
        seconds, retries = 0.2 * (self.random.random() < 0.15), 2 * (self.random.random() < 0.1)
        return self.site.app.signature(kind, (name, seconds, retries), immutable=True, task_id=name)

    def send_batch(self):
        with transaction.atomic():
            for number in range(BATCH):
                # A step with acks_late can send the next step twice, on any broker. So only a last step has it.
                steps = [self.make_task("work") for _ in range(2 if number % 10 == 0 else 0)]
                steps.append(self.make_task("work", "work", "work_late", "work_requeued"))
                self.chains.append([each.id for each in steps])
                (chain(*steps) if len(steps) > 1 else steps[0]).apply_async()

    def count(self, event):
        return Counter(each.split()[1] for each in self.site.records if each.startswith(f"{event} "))

    def inject(self, fault):
        if fault in RESTARTS:
            connection.close()
            stop(self.server, RESTARTS[fault])
            self.server.attach()
            return
        worker = self.random.choice(self.workers)
        sidecar = sidecar_of(worker)
        if fault == "child":
            wait_until(lambda: len(processes_of(worker)) == SLOTS + 2, "the pool is complete")
            os.kill(self.random.choice(sorted(processes_of(worker) - {worker.pid, sidecar})), signal.SIGKILL)
        else:
            os.kill({"main": worker.pid, "group": -worker.pid, "sidecar": sidecar}[fault], signal.SIGKILL)
            assert worker.wait() != 0

    def find_dead_letters(self):
        """Return the dead letters by task ID."""
        dead = {job.id: job for job in ArchivedJob.objects.filter(state=JobState.DEAD)}
        return {name: dead[each.id] for name in self.tasks for each in jobs_for(f"celery:{name}") if each.id in dead}


@pytest.mark.expects_errors(
    "job.dead", "celery.sidecar_exited", *KILLED_CHILD_ERRORS, *CONNECTION_ERRORS, *LEASE_ERRORS
)
@pytest.mark.expects_errors("exited with 'signal 15")  # The cold shutdown after the sidecar's death ends the children.
@pytest.mark.expects_errors("BrokenPipeError")  # From a child that was starting when its main process was killed.
def test_kills_and_restarts_lose_no_task_and_leave_no_process(server, site, capsys):
    started_at = time.monotonic()
    drill = Drill(site, server)
    for fault in FAULTS:
        goal = max(len(drill.tasks) - BATCH // 2, len(drill.count("end"))) + BATCH // 2
        drill.send_batch()
        drill.wait_until(lambda goal=goal: len(drill.count("end")) >= goal, f"the workers are busy before: {fault}")
        drill.inject(fault)
    drill.wait_until(lambda: not Job.objects.exists(), "every job has finished")

    starts, ends, dead = drill.count("start"), drill.count("end"), drill.find_dead_letters()
    repeated = Counter(drill.tasks[run.partition("/")[0]] for run, times in starts.items() if times > 1)
    unsent = {
        later for steps in drill.chains for at, name in enumerate(steps) if name in dead for later in steps[at + 1 :]
    }
    lost = set(drill.tasks) - set(ends) - set(dead) - unsent
    dead_late = [job for name, job in dead.items() if drill.tasks[name] != "work"]
    figures = {
        "faults": dict(Counter(FAULTS)),
        "tasks": dict(Counter(drill.tasks.values())),
        "chains": sum(len(steps) > 1 for steps in drill.chains),
        "runs, including retries": starts.total(),
        "workers started": len(site.workers),
        "tasks that ran to their end": len(ends),
        "dead letters": dict(Counter(drill.tasks[name] for name in dead)),
        "dead letters that had run to their end": len(set(dead) & set(ends)),
        "chain steps behind a dead letter": len(unsent - set(ends)),
        "lost": len(lost),
        "repeated runs": dict(repeated),
    }
    show(capsys, figures)

    assert not lost
    assert not repeated["work"], [run for run, times in starts.items() if times > 1]
    # Celery acknowledges a task whose child process is killed, unless the task has reject_on_worker_lost.
    assert "work_requeued" not in {drill.tasks[name] for name in dead}
    assert all("exited prematurely" in job.error_message for job in dead_late)
    assert len(dead_late) <= FAULTS.count("child")
    assert 0 < len(dead) <= sum(1 if fault == "child" else SLOTS for fault in FAULTS if fault in KILLS)
    assert len(site.workers) == 2 + sum(fault in ("main", "group", "sidecar") for fault in FAULTS)

    assert broker.redrive_jobs([job.id for job in dead.values()], actor="test").changed == len(dead)
    drill.wait_until(lambda: not Job.objects.exists(), "the dead letters have run")
    assert set(drill.count("end")) == set(drill.tasks)
    # A task that was killed just after retry() continues in a new job.
    for job in ArchivedJob.objects.exclude(state=JobState.COMPLETED):
        successor = max(jobs_for(f"celery:{job.arguments['task_id']}"), key=lambda each: each.id)
        assert (job.state, successor.status()) == (JobState.CANCELLED, JobState.COMPLETED)

    for worker in drill.workers:
        worker.send(signal.SIGTERM)
    assert [worker.wait() for worker in drill.workers] == [0, 0]
    wait_until(lambda: not any(map(processes_of, site.workers)), "no process is left")
    show(
        capsys, {"complete after the redrive": len(drill.count("end")), "seconds": round(time.monotonic() - started_at)}
    )


def show(capsys, figures):
    with capsys.disabled():
        print("", *(f"{name}: {value}" for name, value in figures.items()), sep="\n")  # noqa: T201
