"""At-most-once jobs in real workers that crash, shut down or kill their child processes."""

import signal
from collections import Counter

import pytest

from django_pgbroker import redrive_jobs
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job
from django_pgbroker.store.leases import reclaim_jobs
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs
from tests.worker_processes.executor_jobs import executor_jobs

__all__ = ["executor_jobs"]

pytestmark = pytest.mark.slow

IN_CHILDREN = {"QUEUES": {"default": {"executor": "process"}}, "STOP_GRACE_SECONDS": 1}


def enqueue_backlog(tracker, path, then):
    """Enqueue many short jobs, and return the one in their middle that does ``then``."""
    handles = [
        tracker.enqueue(jobs.once_in_memory, path=str(path), then=then if number == 200 else None)
        for number in range(400)
    ]
    return handles[200]


def count_starts(path):
    return Counter(map(int, path.read_text().split())) if path.exists() else Counter()


def count_running():
    return Job.objects.filter(state=JobState.RUNNING).count()


def ids_in(state):
    return set(ArchivedJob.objects.filter(state=state).values_list("id", flat=True))


def outcomes(handle):
    return [Outcome(each.outcome) for each in Execution.objects.filter(job_id=handle.id).order_by("lease_token")]


SLOTS = 3


@pytest.mark.parametrize(
    ("pool", "reclaimer"),
    [
        *((pool, "aware reclaimer") for pool in ("threads", "children", "async")),
        ("threads", "unaware reclaimer"),
        *(pytest.param(pool, "unaware reclaimer", marks=pytest.mark.drill) for pool in ("children", "async")),
    ],
)
@pytest.mark.expects_errors("job.dead")
def test_a_crash_leaves_only_the_jobs_with_a_slot_in_doubt(  # noqa: PLR0917
    start, tracker, rows, gateway, tmp_path, monkeypatch, executor_jobs, pool, reclaimer
):
    """The short jobs make the worker prefetch. Then each slot gets a job that blocks, and the last one kills it."""
    path, settings = tmp_path / "starts", IN_CHILDREN if pool == "children" else {}
    job = executor_jobs.once_async if pool == "async" else jobs.once_in_memory
    steps = [None] * 200 + ["block"] * (SLOTS - 1) + ["kill the worker"] + [None] * 200
    handles = [tracker.enqueue(job, path=str(path), then=then) for then in steps]
    flags = [f"--{name}={SLOTS}" for name in ("concurrency", "async-concurrency", "child-processes")]
    flags += ["--settings=tests.worker_processes.executor_settings", f"--types={job.name}"]
    assert start(*flags, settings=settings, wait=False).wait() == -signal.SIGKILL
    rows.run("update pgbroker.job set lease_expires_at = now() - interval '1 s' where lease_token is not null")
    held = set(Job.objects.filter(state=JobState.RUNNING).values_list("id", flat=True))

    with monkeypatch.context() as patch:
        if reclaimer == "unaware reclaimer":
            patch.setattr("django_pgbroker.store.leases.registry.find", lambda name: None)
        wait_until(lambda: reclaim_jobs(gateway, batch=1000) is None or not count_running(), "the jobs are reclaimed")
    start(*flags, settings=settings)
    wait_until(lambda: not Job.objects.exists(), "all jobs have finished")

    starts, dead = count_starts(path), ids_in(JobState.DEAD)
    assert set(starts.values()) == {1}
    assert handles[200 + SLOTS - 1].id in dead <= held
    assert len(dead - starts.keys()) < SLOTS
    assert len(dead) <= 2 * SLOTS, "a success is only missed while a poll cycle has locked its job"
    assert ids_in(JobState.COMPLETED) == set(tracker.job_ids) - dead <= starts.keys()
    assert all("may or may not have run" in each.reason for each in ArchivedJob.objects.filter(id__in=dead))


@pytest.mark.parametrize(
    ("settings", "statement"),
    [
        (IN_CHILDREN, "set role pg_monitor"),
        (IN_CHILDREN, "set session authorization pg_monitor"),
        (IN_CHILDREN, "set default_transaction_read_only = on"),
        ({}, "set role pg_monitor"),
    ],
)
def test_a_handlers_session_does_not_keep_jobs_from_starting(start, tracker, settings, statement):
    handles = [tracker.enqueue(jobs.once_in_session, statement=statement) for _ in range(200)]
    worker = start("--child-processes=1", "--concurrency=1", settings=settings)
    wait_until(lambda: not Job.objects.exists(), "all jobs have finished")

    assert len(ids_in(JobState.COMPLETED)) == 200
    assert not worker.has_logged("return to their queue. Error")  # A busy machine can still make a commit too slow.
    (first, _), *later = (each.result() for each in handles)
    assert any(was_prefetched for _, was_prefetched in later)
    assert {tuple(session) for session, _ in later} == {tuple(first)}


@pytest.mark.expects_errors("job.dead")
def test_job_whose_child_dies_is_dead_until_it_is_redriven(start, tracker):
    start("--child-processes", "1", settings=IN_CHILDREN)
    dying = tracker.enqueue(jobs.once, then="die")
    others = [tracker.enqueue(jobs.once) for _ in range(20)]
    wait_until(lambda: not Job.objects.exists(), "all jobs have finished")
    assert ids_in(JobState.DEAD) == {dying.id}
    assert tracker.count("begun") == 1 + len(others)

    tracker.open("repaired")
    redrive_jobs(dying.id, actor="test", keep_attempts=True)

    wait_until(lambda: dying.status() is JobState.COMPLETED, "the redriven job completes")
    assert outcomes(dying) == [Outcome.LOST, Outcome.COMPLETED]


@pytest.mark.expects_errors("job.dead")
def test_shutdown_releases_the_jobs_that_wait_inside_a_stuck_child(start, tracker, tmp_path):
    path = tmp_path / "starts"
    stuck = enqueue_backlog(tracker, path, "hold the GIL")
    worker = start("--child-processes", "1", settings={**IN_CHILDREN, "DRAIN_SECONDS": 0})
    wait_until(lambda: stuck.id in count_starts(path), "the child is stuck")

    worker.send(signal.SIGTERM)
    wait_until(lambda: "job_ids=" in worker.output, "the grace period is over")
    worker.send_again(signal.SIGTERM)

    assert worker.wait() == 1
    assert ids_in(JobState.DEAD) == {stuck.id}
    assert outcomes(stuck) == [Outcome.INTERRUPTED]
    assert set(Job.objects.values_list("state", "attempt", "interruptions")) == {(JobState.PENDING, 0, 0)}
    assert count_starts(path).keys() == ids_in(JobState.COMPLETED) | {stuck.id}


@pytest.mark.expects_errors("job.dead", "handler.abandoned")
def test_job_whose_child_is_killed_after_a_timeout_is_dead(start, tracker):
    start("--child-processes", "1", settings=IN_CHILDREN)
    handle = tracker.enqueue(jobs.once.using(timeout=1), then="ignore stops")
    wait_until(lambda: handle.status() is JobState.DEAD, "the job is a dead letter")
    assert outcomes(handle) == [Outcome.TIMED_OUT]
