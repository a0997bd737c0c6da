"""Test how workers save job progress: rate-limited, fenced by lease token, and flushed with the result."""

import logging
import threading

import pytest

from django_pgbroker.domain.attempt_results import decide_after_return
from django_pgbroker.domain.progress import Progress, ProgressReport
from django_pgbroker.domain.records import AckReport
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.models import ArchivedJob, Execution, JobProgress
from django_pgbroker.worker.claims import InFlightJobs
from django_pgbroker.worker.handlers.context import JobContext
from django_pgbroker.worker.handlers.progress import INTERVAL_SECONDS, ProgressBuffer
from django_pgbroker.worker.handlers.steps import StepStore
from tests.maintenance.waiting import wait_until
from tests.messages import mentions
from tests.worker.claims import make_claim
from tests.worker.links import FakeLink

pytestmark = pytest.mark.slow

#: A trigger that records each statement that writes progress.
COUNTER = [
    "create table progress_write (at timestamptz not null default clock_timestamp())",
    "create function note_progress_write() returns trigger language plpgsql"
    " as $$ begin insert into progress_write default values; return null; end $$",
    "create trigger note after insert on pgbroker.job_progress execute function note_progress_write()",
]
NO_COUNTER = [
    "drop trigger note on pgbroker.job_progress",
    "drop function note_progress_write",
    "drop table progress_write",
]


@pytest.fixture
def count_writes(rows):
    """Yield a function that returns the number of statements that have written progress."""
    for statement in COUNTER:
        rows.run(statement)
    yield lambda: rows.one("select count(*) from progress_write")
    for statement in NO_COUNTER:
        rows.run(statement)


def stored_progress(job_id):
    """Return the stored progress of an unfinished job."""
    found = JobProgress.objects.filter(pk=job_id).first()
    return found and found.reported


def archived(job_id):
    return ArchivedJob.objects.get(pk=job_id).progress


# With a real worker


def test_progress_is_visible_while_running_and_full_on_completion(declare, start, gate):
    @declare()
    def load(ctx):
        ctx.progress(3, 10, "read")
        gate.wait()

    handle = load.enqueue()
    worker = start()
    wait_until(lambda: stored_progress(handle.id) == Progress(3, 10, "read"), "the progress is stored")
    gate.open()
    worker.drain()
    assert archived(handle.id) == {"done": 10, "total": 10, "stage": "read"}
    assert not JobProgress.objects.exists()


def test_final_progress_is_archived(declare, run_until_empty):
    @declare()
    def count(ctx, to):
        for number in range(to + 1):
            ctx.progress(number)

    handles = {to: count.enqueue(to=to) for to in (1, 20, 300)}
    run_until_empty()
    for to, handle in handles.items():
        assert archived(handle.id)["done"] == to


def test_progress_is_written_at_most_once_per_second(declare, start, count_writes, clock, monkeypatch):
    monkeypatch.setattr(ProgressBuffer.__init__, "__defaults__", (clock,))
    finish = threading.Event()
    noop = declare("tests.noop")(lambda: 1)

    @declare()
    def chatter(ctx):
        calls = 0
        while not finish.wait(0.001) or not calls:
            calls += 1
            ctx.progress(calls)
        return calls

    handles = [chatter.enqueue() for _ in range(2)]
    worker = start(concurrency=3)
    for writes in (1, 2, 3):
        wait_until(lambda writes=writes: count_writes() >= writes, "progress is written")
        other = noop.enqueue()
        wait_until(lambda other=other: other.status().is_finished, "more poll cycles have passed")
        assert count_writes() == writes
        clock.now += INTERVAL_SECONDS
    finish.set()
    worker.drain()
    assert [archived(handle.id)["done"] for handle in handles] == [handle.result() for handle in handles]


def test_job_without_progress_causes_no_writes(declare, run_until_empty, count_writes):
    @declare()
    def plain():
        return None

    for _ in range(20):
        plain.enqueue()
    run_until_empty()
    assert count_writes() == 0
    assert ArchivedJob.objects.filter(state=JobState.COMPLETED, progress__isnull=True).count() == 20


@pytest.mark.parametrize("value", [True, "5"])
def test_invalid_progress_value_fails_only_its_job(declare, run_until_empty, value):
    @declare(max_attempts=1)
    def load(ctx):
        ctx.progress(value, 10)

    @declare()
    def fine(ctx):
        ctx.progress(1, 2)

    failed, after = load.enqueue(), fine.enqueue()
    run_until_empty()
    assert (failed.status(), after.status()) == (JobState.DEAD, JobState.COMPLETED)
    dead = ArchivedJob.objects.get(pk=failed.id)
    assert dead.error_class.endswith("InvalidOption")
    assert mentions(dead.error_message, "progress", "done")


def test_unstorable_stage_is_escaped_and_truncated(declare, run_until_empty):
    @declare()
    def load(ctx):
        ctx.progress(1, 2, "NUL \x00, half \ud800" + "x" * 500)

    handle = load.enqueue()
    run_until_empty()
    assert handle.status() is JobState.COMPLETED
    stage = archived(handle.id)["stage"]
    assert stage.startswith(r"NUL \x00, half \ud800xxx")
    assert len(stage) <= 200


def test_progress_call_stops_timed_out_handler(declare, run_until_empty):
    @declare(timeout=1, max_attempts=1)
    def endless(ctx):
        while True:
            ctx.progress(1)

    handle = endless.enqueue()
    run_until_empty()
    assert handle.status() is JobState.DEAD
    assert Execution.objects.get(job_id=handle.id).outcome == Outcome.TIMED_OUT


def test_progress_of_lost_claim_is_rejected_and_logged_once(declare, start, gate, rows, caplog):
    caplog.set_level(logging.INFO)

    @declare()
    def load(ctx):
        ctx.progress(1, 10)
        gate.wait()
        for number in range(2_000_000_000):
            ctx.progress(2 + number % 7, 10)
            if ctx.should_stop():
                return

    handle = load.enqueue()
    worker = start()
    wait_until(lambda: stored_progress(handle.id) == Progress(1, 10), "the first is stored")
    rows.run("update pgbroker.job set lease_token = nextval('pgbroker.lease_token_seq') where id = %s", handle.id)
    gate.open()
    wait_until(lambda: "progress.refused" in caplog.text, "the later ones are refused")
    worker.drain()
    assert stored_progress(handle.id) == Progress(1, 10)
    assert sum(getattr(record, "event", None) == "progress.refused" for record in caplog.records) == 1


# JobContext.progress()


def context(link):
    claim = make_claim()

    def make_step_store(claim):
        return StepStore(claim.id, claim.lease_token, link, "default", 1000)

    return JobContext(
        claim, "tests.any", "default", "acme", link=link, make_step_store=make_step_store, database="default"
    )


def test_progress_is_a_heartbeat_and_runs_no_sql():
    link = FakeLink()
    context(link).progress(1, 2, "x")
    assert link.heartbeats == [70]
    assert link.reports == [ProgressReport(7, 70, Progress(1, 2, "x"))]


@pytest.mark.parametrize("kind", [StopKind.CANCELLED, StopKind.TIMED_OUT])
def test_progress_raises_for_cancelled_or_timed_out_job(kind):
    link = FakeLink([70], Stop(kind, "because"))
    with pytest.raises(JobStopped) as caught:
        context(link).progress(1)
    assert caught.value.kind is kind
    assert link.reports, "the last progress counts"


def test_progress_does_not_raise_while_worker_drains():
    context(FakeLink([70])).progress(1)


# ProgressBuffer


class Clock:
    def __init__(self):
        self.now = 100.0

    def __call__(self):
        return self.now


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def buffer(clock):
    return ProgressBuffer(clock)


def test_only_the_newest_report_of_a_claim_is_taken(buffer):
    for done in range(5):
        buffer.report(1, 10, Progress(done))
    buffer.report(2, 20, Progress(7))
    assert buffer.take([]) == [ProgressReport(1, 10, Progress(4)), ProgressReport(2, 20, Progress(7))]


def test_only_finished_jobs_are_flushed_between_intervals(buffer, clock):
    buffer.report(1, 10, Progress(1))
    buffer.take([])
    buffer.end_cycle(AckReport(frozenset(), frozenset()), InFlightJobs().identify)
    clock.now += INTERVAL_SECONDS / 2
    buffer.report(1, 10, Progress(2))
    buffer.report(2, 20, Progress(2))
    assert buffer.take([decide_after_return(make_claim(2), None, 1, 9)]) == [ProgressReport(2, 20, Progress(2))]
    clock.now += INTERVAL_SECONDS / 2
    assert buffer.take([]) == [ProgressReport(1, 10, Progress(2))]


def test_put_back_restores_reports_unless_newer_ones_exist(buffer, clock):
    buffer.report(1, 10, Progress(1))
    buffer.report(2, 20, Progress(1))
    buffer.take([])
    buffer.report(2, 20, Progress(2))
    buffer.put_back()
    clock.now += INTERVAL_SECONDS
    assert set(buffer.take([])) == {ProgressReport(1, 10, Progress(1)), ProgressReport(2, 20, Progress(2))}


def test_busy_reports_are_retried_and_stale_ones_dropped(buffer, clock):
    buffer.report(1, 10, Progress(1))
    buffer.report(2, 20, Progress(1))
    buffer.take([])
    buffer.end_cycle(AckReport(busy=frozenset({1}), stale=frozenset({2})), InFlightJobs().identify)
    buffer.report(2, 20, Progress(2))
    clock.now += INTERVAL_SECONDS
    assert buffer.take([]) == [ProgressReport(1, 10, Progress(1))]


def test_report_with_later_lease_token_wins(buffer):
    buffer.report(1, 11, Progress(2))
    buffer.report(1, 10, Progress(9))
    assert buffer.take([]) == [ProgressReport(1, 11, Progress(2))]


def test_mark_is_buffered_but_never_replaces_progress(buffer, clock):
    buffer.mark(1, 10)
    assert buffer.take([]) == [ProgressReport(1, 10, None)]
    buffer.end_cycle(AckReport(busy=frozenset({1}), stale=frozenset()), InFlightJobs().identify)
    buffer.report(1, 10, Progress(1))
    buffer.mark(1, 10)
    clock.now += INTERVAL_SECONDS
    assert buffer.take([]) == [ProgressReport(1, 10, Progress(1))]
