"""Test stopping handlers in child processes: cooperatively, with a signal, or by killing the child."""

import json

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import Stop, StopKind
from tests.maintenance.waiting import wait_until
from tests.worker import child_jobs
from tests.worker.claims import make_claim
from tests.worker.process_pool_harness import CANCELLED, DRAINING, TIMED_OUT, harness, make_harness

pytestmark = pytest.mark.slow

__all__ = ["harness", "make_harness"]


@pytest.mark.parametrize(("how", "stop"), [*((how, CANCELLED) for how in child_jobs.BUSY), ("sql", TIMED_OUT)])
def test_busy_handler_stops_on_first_interrupt_and_child_survives(harness, rows, how, stop):
    harness.give("busy", 1, path=str(harness.path), how=how)
    harness.wait_until_begun(1)
    sleeping = "select count(*) from pg_stat_activity where query = 'select pg_sleep(60)'"
    wait_until(lambda: how != "sql" or rows.one(sleeping), "the server sleeps")
    pids = harness.pids()

    harness.stop(1, stop)

    [result] = harness.take()
    assert result.outcome is (Outcome.CANCELLED if stop is CANCELLED else Outcome.TIMED_OUT)
    assert result.reason == stop.reason
    assert harness.count_events("left") == {1: 1}, "finally has run"
    wait_until(
        lambda: not rows.one("select count(*) from pg_stat_activity where query = 'select pg_sleep(60)'"),
        "the query has ended",
    )
    harness.stops.clear()
    assert json.loads(harness.run("where").result)["database"]
    assert harness.pids() == pids


def test_interrupt_for_one_job_does_not_affect_another(harness):
    harness.give("nothing", 1)
    harness.take()
    harness.give("polite", 2, path=str(harness.path))
    harness.wait_until_begun(2)

    harness.pool._children[0].interrupt(10, CANCELLED)
    harness.stops[20] = DRAINING

    [result] = harness.take()
    assert (result.job_id, result.outcome) == (2, Outcome.INTERRUPTED)


@pytest.mark.parametrize("name", ["swallow", "hash"])
def test_unstoppable_handler_is_killed_and_other_jobs_complete(harness, name, rows):
    harness.give("nothing", *range(100, 300))
    harness.take(200)
    harness.give(name, 1, path=str(harness.path))
    harness.give("pid", 2, 3)
    harness.wait_until_begun(1)
    pids = harness.pids()
    harness.stop(1, TIMED_OUT)
    harness.stop(1, TIMED_OUT, is_last_call=True)

    assert harness.pool.abandon(10)

    assert not harness.pool.abandon(10), "once"
    others = harness.take(2)
    assert sorted(result.job_id for result in others) == [2, 3]
    assert {result.outcome for result in others} == {Outcome.COMPLETED}
    assert harness.pool.hung_count == 0
    assert harness.pids() != pids
    assert harness.count_events("done") == {}


def test_should_stop_sees_stop_request_without_interrupt(harness):
    harness.give("polite", 1, path=str(harness.path))
    harness.wait_until_begun(1)
    harness.stops[10] = DRAINING

    [result] = harness.take()

    assert (result.outcome, result.next_state, result.reason) == (
        Outcome.INTERRUPTED, JobState.PENDING, DRAINING.reason,
    )  # fmt: skip
    assert harness.count_events("told") == {1: 1}


def test_handler_heartbeats_reach_parent_process(harness):
    harness.give("beating", 1, path=str(harness.path))
    harness.wait_until_begun(1)
    claim = make_claim(1)
    wait_until(lambda: harness.heartbeats._watched, "it is watched")
    for _ in range(2):
        harness.clock.now += 3  # longer than its heartbeat_timeout
        wait_until(lambda: harness.heartbeats.leave_out_stalled([claim]) == [claim], "a heartbeat arrives")

    harness.stops[10] = Stop(StopKind.LOST, "no heartbeat() came in time")

    assert harness.take()[0].outcome is Outcome.COMPLETED
    assert not harness.heartbeats._watched
    assert harness.count_events("told") == {1: 1}


def test_close_kills_children_with_running_handlers(make_harness):
    harness = make_harness(2)
    harness.give("swallow", 1, path=str(harness.path))
    harness.wait_until_begun(1)
    children = list(harness.pool._children)

    harness.pool.close(4.0)

    wait_until(lambda: all(child.process.poll() is not None for child in children), "both children exit")
    # The idle child exits by itself, unless a stall makes it miss the deadline too.
    assert sorted(child.process.poll() for child in children) in ([-9, 0], [-9, -9])
