"""Create and finish jobs. This code must run on all versions, so it uses only the public API of 0.1.0."""

import time
from datetime import timedelta
from pathlib import Path

from django.core.management import call_command
from django.utils import timezone

import django_pgbroker as broker
from django_pgbroker import JobFilter, JobState
from django_pgbroker.models import Job, RunGroup, Schedule

from . import jobs

DAY = timedelta(days=1)


def migrate():
    call_command("migrate", verbosity=0)


def maintain():
    call_command("pgbroker_reaper", "--once")
    call_command("pgbroker_scheduler", "--once")


def review():
    """Enqueue a job that waits for a page and then for an approval, and cancel a run group."""
    approved = {"kind": "signal", "name": "approved", "deadline": DAY}
    broker.chord([jobs.echo.s("page")], jobs.echo.using(depends_on=approved).s("publish")).enqueue()
    broker.cancel_group(broker.group(jobs.echo.s("unwanted"), name="unwanted").enqueue().id, actor="ada")


def work():
    """Run the pending jobs, then every maintenance task. ``--until-empty`` would wait for scheduled jobs too."""
    if count := Job.objects.filter(state=JobState.PENDING).count():
        try:
            call_command("pgbroker_worker", "--queues=default,crash", "--no-maintenance", f"--max-jobs={count}")
        except SystemExit as error:
            print("worker exit status:", error.code)  # noqa: T201
    maintain()


def populate():
    """Create jobs in every state except running, half-finished workflows, and schedules."""
    jobs.echo.using(expires=0.001).enqueue("expired")
    broker.cancel_job(jobs.echo.enqueue("cancelled").id, actor="ada")
    time.sleep(0.001)
    maintain()

    jobs.echo.enqueue("completed")
    jobs.cancel.enqueue("cancelled by handler")
    jobs.snooze.enqueue("snoozed")
    jobs.broken.using(max_attempts=2).enqueue("retried")
    dead = jobs.broken.enqueue("dead")
    jobs.echo.using(depends_on=broker.Dependency(dead, on_failure="hold")).enqueue("held")
    broker.chain(jobs.echo.s("a"), jobs.collect.using(delay=DAY).s("chain")).enqueue()
    broker.chord([jobs.echo.s("b"), jobs.echo.using(delay=DAY).s("c")], jobs.collect.s("chord")).enqueue()
    with broker.run_group("failed") as group:
        jobs.broken.using(group=group, name="member").enqueue("dead member")
    group = broker.open_group("open", seal_by=DAY, on_completed=jobs.echo.s("callback"))
    first = jobs.echo.using(group=group, name="first").enqueue("member")
    paid = {"kind": "signal", "name": "paid", "deadline": DAY}
    jobs.echo.using(group=group, depends_on=[first, paid]).enqueue("awaits signal")
    later = broker.Dependency({"kind": "job", "key": "later"}, deferred=True, deadline=DAY)
    jobs.echo.using(depends_on=later).enqueue("deferred")
    broker.send_signal("sent", "payload")
    work()

    jobs.suspect.enqueue("parked")
    broker.quarantine_job_type("shop.suspect", actor="ada")
    maintain()

    jobs.echo.using(priority=7, tenant="acme", correlation_id="order-1", timeout=99, expires=DAY).enqueue("pending")
    jobs.atomic.enqueue("atomic")
    broker.run_schedule_now("declared", actor="ada")
    due = {"job": "shop.echo", "arguments": {"label": "due schedule"}, "cron": "* * * * *", "tz": "UTC"}
    broker.create_schedule("due", due, actor="ada")
    minute = timezone.now().replace(second=0, microsecond=0)
    Schedule.objects.filter(name="due").update(
        counts_from=minute - timedelta(seconds=1), next_run_at=minute, wake_at=minute
    )


def crash():
    """Exit this process, leaving a running job behind."""
    jobs.crash.enqueue("running")
    call_command("pgbroker_worker", "--queues=crash", "--no-maintenance")


def hold():
    """Enqueue a job that runs until the test creates the stop file."""
    print("enqueued", jobs.wait.enqueue("live").id)  # noqa: T201


def produce():
    """Enqueue jobs on the live queue, and print their IDs, until the test creates the stop file."""
    while not Path("stop").exists():
        for job in (jobs.echo, jobs.atomic):
            print("enqueued", job.using(queue="live").enqueue("live").id)  # noqa: T201
        time.sleep(0.05)


def finish():
    """Unblock everything that ``populate`` and ``crash`` left, and run it."""
    Path("fixed").touch()
    Job.objects.filter(state=JobState.RUNNING).update(lease_expires_at=timezone.now())
    broker.redrive_group("failed", actor="ada")
    broker.redrive_jobs(JobFilter(queue="default"), actor="ada")
    broker.release_job_type("shop.suspect", actor="ada")
    broker.send_signal("paid")
    broker.find_group("open").seal()
    jobs.echo.using(key="later", depends_on={"kind": "signal", "name": "sent", "deadline": DAY}).enqueue("late")
    maintain()
    broker.disable_schedule("due", actor="ada")
    while Job.objects.exists() or RunGroup.objects.exclude(state=broker.GroupState.COMPLETED).exists():
        broker.run_jobs_now(JobFilter(queue="default"), actor="ada")
        work()
