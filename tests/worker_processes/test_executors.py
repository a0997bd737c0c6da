"""Real workers with thread, async and process executors: crashes, timeouts, cancellation and draining."""

import os
import signal
from pathlib import Path

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs

pytestmark = pytest.mark.slow

#: One queue per executor. Async handlers run on the event loop in the queue that sets no executor.
QUEUES = {"threads": {"executor": "thread"}, "loop": {}, "children": {"executor": "process"}}
SETTINGS = {"QUEUES": QUEUES, "DEFAULT_QUEUE": "loop", "STOP_GRACE_SECONDS": 2}


@pytest.fixture
def start_worker(start, settings):
    settings.PGBROKER = SETTINGS

    def start_worker(queues, *arguments, **more):
        return start(
            "--queues", queues, "--concurrency", "2",
            "--settings", "tests.worker_processes.executor_settings", *arguments,
            settings={**SETTINGS, **more},
        )  # fmt: skip

    return start_worker


def children_of(worker):
    """Return the IDs of the worker's child processes."""
    tasks = Path(f"/proc/{worker.pid}/task").iterdir()
    return sorted({int(pid) for task in tasks for pid in (task / "children").read_text().split()})


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def outcomes(handle):
    found = Execution.objects.filter(job_id=handle.id).order_by("lease_token")
    return [Outcome(execution.outcome) for execution in found]


def test_killed_child_costs_only_its_own_job_an_attempt(start_worker, tracker, executor_jobs):
    worker = start_worker("children", "--child-processes", "2")
    on_children = {"queue": "children"}
    before = [tracker.enqueue(jobs.quick.using(**on_children)) for _ in range(50)]
    dying = tracker.enqueue(executor_jobs.die_once.using(**on_children))
    after = [tracker.enqueue(jobs.quick.using(**on_children)) for _ in range(50)]

    wait_until(lambda: all(handle.status().is_finished for handle in (*before, dying, *after)), "all end", seconds=60)

    assert outcomes(dying) == [Outcome.LOST, Outcome.COMPLETED]
    done = ArchivedJob.objects.get(pk=dying.id)
    assert (done.attempt, done.deaths) == (2, 1)
    lost = Execution.objects.get(job_id=dying.id, outcome=Outcome.LOST)
    assert "SIGKILL" in lost.reason
    for handle in (*before, *after):
        assert outcomes(handle) == [Outcome.COMPLETED]
    assert tracker.count("done") == 101
    wait_until(lambda: worker.has_logged("child.died"), "the death is logged")
    assert worker.is_alive


def test_externally_killed_child_is_replaced_and_its_job_runs_again(start_worker, tracker):
    worker = start_worker("children", "--child-processes", "1")
    handle = tracker.enqueue(jobs.gated.using(queue="children"), gate="open")
    wait_until(lambda: tracker.count("begun") == 1, "it runs")
    [child] = children_of(worker)
    os.kill(child, signal.SIGKILL)
    wait_until(lambda: tracker.count("begun") == 2, "it runs again", seconds=30)
    tracker.open("open")
    wait_until(lambda: handle.status() is JobState.COMPLETED, "it is done")

    assert outcomes(handle) == [Outcome.LOST, Outcome.COMPLETED]
    assert children_of(worker) != [child]


def test_killed_worker_leaves_no_child_processes(start_worker, tracker, executor_jobs):
    worker = start_worker("children", "--child-processes", "2")
    tracker.enqueue(executor_jobs.busy.using(queue="children"), how="python")
    wait_until(lambda: tracker.count("begun") == 1, "it runs")
    wait_until(lambda: len(children_of(worker)) == 2, "both children have started")
    children = children_of(worker)

    worker.send(signal.SIGKILL)

    wait_until(lambda: not any(map(is_running, children)), "all are gone")


@pytest.mark.parametrize(
    ("queue", "name"), [("children", "wait_for_stop"), ("loop", "wait_for_stop_async"), ("threads", "wait_for_stop")]
)
def test_a_drain_reaches_the_handlers_of_every_executor(start_worker, tracker, queue, name, executor_jobs):
    worker = start_worker(queue)
    handle = tracker.enqueue(getattr(executor_jobs, name).using(queue=queue))
    wait_until(lambda: tracker.count("begun") == 1, "it runs")
    worker.send(signal.SIGTERM)

    assert worker.wait() == 0

    assert tracker.count("told") == 1
    assert outcomes(handle) == [Outcome.INTERRUPTED]
    assert handle.status() is JobState.PENDING


@pytest.mark.parametrize("queue", ["children", "loop"])
def test_drain_timeout_releases_running_jobs(start_worker, tracker, queue, executor_jobs):
    worker = start_worker(queue, DRAIN_SECONDS=0.5)
    job = executor_jobs.busy if queue == "children" else executor_jobs.busy_async
    handle = tracker.enqueue(job.using(queue=queue), how="sleep" if queue == "children" else "await")
    wait_until(lambda: tracker.count("begun") == 1, "it runs")
    children = children_of(worker)
    worker.send(signal.SIGTERM)

    worker.wait()

    assert outcomes(handle) == [Outcome.INTERRUPTED]
    wait_until(lambda: not any(map(is_running, children)), "no child is left")


#: The case that blocks the event loop comes last.
BUSY_CASES = [
    ("threads", "busy", "sql"), ("threads", "busy", "python"),
    ("children", "busy", "sleep"), ("children", "busy", "python"), ("children", "busy", "sql"),
    ("children", "busy", "c code"),
    ("loop", "busy_async", "await"), ("loop", "busy_async", "sql"), ("loop", "busy_async", "sleep"),
    ("loop", "busy_async", "c code"), ("loop", "busy_async", "python"),
]  # fmt: skip


@pytest.mark.parametrize("stop", ["timed out", "cancelled"])
@pytest.mark.expects_errors("job.dead", "handler.abandoned", "QueryCanceled", "OperationalError")
def test_busy_handlers_stop_on_timeout_or_cancel_and_the_worker_continues(
    start_worker, tracker, rows, stop, executor_jobs
):
    worker = start_worker("threads,loop,children", "--child-processes", "4", "--concurrency", "24")
    more = {"timeout": 1} if stop == "timed out" else {}
    handles = {}
    for queue, name, how in BUSY_CASES:
        handle = tracker.enqueue(getattr(executor_jobs, name).using(queue=queue, **more), how=how)
        handles[queue, how] = handle
        wait_until(
            lambda handle=handle: tracker.count("begun", handle.id) or handle.status().is_finished,
            "it begins",
            seconds=30,
        )
    if stop == "cancelled":
        rows.run("update pgbroker.job set cancel_requested_at = now(), cancel_requested_by = 'me' where state = 1")

    wait_until(lambda: all(handle.status().is_finished for handle in handles.values()), "all have ended", seconds=40)

    expected = JobState.DEAD if stop == "timed out" else JobState.CANCELLED
    outcome = Outcome.TIMED_OUT if stop == "timed out" else Outcome.CANCELLED
    assert {way: handle.status() for way, handle in handles.items()} == dict.fromkeys(handles, expected)
    assert {way: outcomes(handle) for way, handle in handles.items()} == {way: [outcome] for way in handles}
    after = [tracker.enqueue(jobs.quick.using(queue=queue)) for queue in ("threads", "children")]
    after.append(tracker.enqueue(executor_jobs.quick_async.using(queue="loop")))
    wait_until(lambda: all(handle.status() is JobState.COMPLETED for handle in after), "work goes on", seconds=30)
    assert worker.is_alive
    sleeping = "select count(*) from pg_stat_activity where query = 'select pg_sleep(120)' and state = 'active'"
    wait_until(lambda: not rows.one(sleeping), "the statements are cancelled")


@pytest.mark.parametrize("ends", ["returns", "raises"])
def test_fork_that_returns_from_the_handler_exits_and_records_nothing(start_worker, tracker, ends, executor_jobs):
    worker = start_worker("loop,threads,children", "--concurrency", "1", "--child-processes", "1")
    forking = [
        tracker.enqueue(executor_jobs.come_back.using(queue="threads"), ends=ends),
        tracker.enqueue(executor_jobs.come_back_atomic.using(queue="threads"), ends=ends),
        tracker.enqueue(executor_jobs.come_back_atomic.using(queue="children"), ends=ends),
        tracker.enqueue(executor_jobs.come_back_async, ends=ends),
        tracker.enqueue(executor_jobs.come_back_loop, ends=ends),
    ]
    behind = [tracker.enqueue(jobs.quick.using(queue="threads")) for _ in range(10)]
    wait_until(lambda: all(handle.status().is_finished for handle in (*forking, *behind)), "all end", seconds=30)

    assert [outcomes(handle) for handle in forking] == [[Outcome.COMPLETED]] * 5
    assert tracker.count("done") == 15, "no fork runs what waits behind its handler, no writes are lost"
    worker.send(signal.SIGTERM)
    assert worker.wait() == 0
    assert worker.has_closed_output, "no fork is left"
