"""Test stopping handlers in child processes: cooperatively, with a signal, or by killing the child."""

import json

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import Stop, StopKind
from tests.maintenance.waiting import wait_until
from tests.worker import child_jobs
from tests.worker.child_trials import CANCELLED, DRAINING, TIMED_OUT, make_trial, trial
from tests.worker.claims import make_claim

pytestmark = pytest.mark.slow

__all__ = ["make_trial", "trial"]


@pytest.mark.extended(except_ids=["sql-stop3"])
@pytest.mark.parametrize(("how", "stop"), [*((how, CANCELLED) for how in child_jobs.BUSY), ("sql", TIMED_OUT)])
def test_busy_handler_stops_on_first_interrupt_and_child_survives(trial, rows, how, stop):
    trial.give("busy", 1, path=str(trial.path), how=how)
    trial.wait_until_begun(1)
    sleeping = "select count(*) from pg_stat_activity where query = 'select pg_sleep(60)'"
    wait_until(lambda: how != "sql" or rows.one(sleeping), "the server sleeps")
    pids = trial.pids()

    trial.stop(1, stop)

    [verdict] = trial.take()
    assert verdict.outcome is (Outcome.CANCELLED if stop is CANCELLED else Outcome.TIMED_OUT)
    assert verdict.reason == stop.reason
    assert trial.noted("left") == {1: 1}, "finally has run"
    wait_until(
        lambda: not rows.one("select count(*) from pg_stat_activity where query = 'select pg_sleep(60)'"),
        "none is left",
    )
    trial.stops.clear()
    assert json.loads(trial.run("where").result)["database"]
    assert trial.pids() == pids


def test_interrupt_for_one_job_does_not_affect_another(trial):
    trial.give("nothing", 1)
    trial.take()
    trial.give("polite", 2, path=str(trial.path))
    trial.wait_until_begun(2)

    trial.pool._children[0].interrupt(10, CANCELLED)
    trial.stops[20] = DRAINING

    [verdict] = trial.take()
    assert (verdict.job_id, verdict.outcome) == (2, Outcome.INTERRUPTED)


@pytest.mark.extended(except_ids=["swallow"])
@pytest.mark.parametrize("name", ["swallow", "hash"])
def test_unstoppable_handler_is_killed_and_other_jobs_complete(trial, name, rows):
    trial.give("nothing", *range(100, 300))
    trial.take(200)
    trial.give(name, 1, path=str(trial.path))
    trial.give("pid", 2, 3)
    trial.wait_until_begun(1)
    pids = trial.pids()
    trial.stop(1, TIMED_OUT)
    trial.stop(1, TIMED_OUT, is_last_call=True)

    assert trial.pool.abandon(10)

    assert not trial.pool.abandon(10), "once"
    others = trial.take(2)
    assert sorted(verdict.job_id for verdict in others) == [2, 3]
    assert {verdict.outcome for verdict in others} == {Outcome.COMPLETED}
    assert trial.pool.hung_count == 0
    assert trial.pids() != pids
    assert trial.noted("done") == {}


def test_should_stop_sees_stop_request_without_interrupt(trial):
    trial.give("polite", 1, path=str(trial.path))
    trial.wait_until_begun(1)
    trial.stops[10] = DRAINING

    [verdict] = trial.take()

    assert (verdict.outcome, verdict.next_state, verdict.reason) == (
        Outcome.INTERRUPTED, JobState.PENDING, DRAINING.reason,
    )  # fmt: skip
    assert trial.noted("told") == {1: 1}


def test_handler_heartbeats_reach_parent_process(trial):
    trial.give("beating", 1, path=str(trial.path))
    trial.wait_until_begun(1)
    claim = make_claim(1)
    wait_until(lambda: trial.heartbeats._watched, "it is watched")
    for _ in range(2):
        trial.clock.now += 3  # longer than its heartbeat_timeout
        wait_until(lambda: trial.heartbeats.leave_out_stalled([claim]) == [claim], "a heartbeat arrives")

    trial.stops[10] = Stop(StopKind.LOST, "no heartbeat() came in time")

    assert trial.take()[0].outcome is Outcome.COMPLETED
    assert not trial.heartbeats._watched
    assert trial.noted("told") == {1: 1}


def test_close_kills_children_with_running_handlers(make_trial):
    trial = make_trial(2)
    trial.give("swallow", 1, path=str(trial.path))
    trial.wait_until_begun(1)
    children = list(trial.pool._children)

    trial.pool.close(4.0)

    wait_until(lambda: all(child.process.poll() is not None for child in children), "both children exit")
    # The idle child exits by itself, unless a stall makes it miss the deadline too.
    assert sorted(child.process.poll() for child in children) in ([-9, 0], [-9, -9])
