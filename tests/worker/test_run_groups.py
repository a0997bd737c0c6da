"""Test RunGroupUpdater, which updates run groups and dependents between a worker's poll cycles."""

import logging

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.worker import run_groups
from django_pgbroker.worker.run_groups import RunGroupUpdater
from tests.store.jobs import completed, result
from tests.store.workflow_rows import WorkflowRows


@pytest.fixture
def flow(rows) -> WorkflowRows:
    return WorkflowRows(rows)


class Clock:
    """A clock that only moves when you change ``now``."""

    now = 100.0

    def monotonic(self) -> float:
        return self.now


@pytest.fixture
def clock(monkeypatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(run_groups, "time", clock)
    return clock


def finish_job(flow, gateway, state=JobState.COMPLETED):
    """Claim and acknowledge one job, and return its result and claim."""
    [claim] = flow.claim(gateway, 1)
    outcome = Outcome.COMPLETED if state is JobState.COMPLETED else Outcome.FAILED
    ended = completed(claim) if state is JobState.COMPLETED else result(claim, outcome, state)
    acknowledge_jobs(gateway, [ended])
    return ended, claim


def test_completed_job_without_group_needs_no_update(gateway, flow):
    flow.job()
    updater = RunGroupUpdater()
    updater.record([finish_job(flow, gateway)])
    assert updater.seconds_left is None


def test_retried_member_needs_no_update(gateway, flow):
    flow.member(flow.group())
    updater = RunGroupUpdater()
    updater.record([finish_job(flow, gateway, JobState.SCHEDULED)])
    assert updater.seconds_left is None


def test_idle_worker_updates_immediately_and_busy_worker_waits(gateway, flow, clock):
    group = flow.group()
    for _ in range(3):
        flow.member(group)
    updater = RunGroupUpdater()
    updater.record([finish_job(flow, gateway)])
    assert updater.seconds_left > 0, "a busy worker handles failures first"
    updater.update(gateway, is_idle=False)
    assert flow.group_row(group)["completed_count"] == 0
    updater.record([finish_job(flow, gateway)])
    updater.update(gateway, is_idle=True)
    assert flow.group_row(group)["completed_count"] == 2
    assert updater.seconds_left is None
    updater.record([finish_job(flow, gateway)])
    clock.now += updater.seconds_left
    updater.update(gateway, is_idle=False)
    assert flow.group_state(group) is GroupState.COMPLETED


def test_locked_group_is_retried_with_backoff_then_left_to_maintenance(gateway, other_gateway, flow, clock):
    group = flow.group()
    flow.member(group)
    updater = RunGroupUpdater()
    updater.record([finish_job(flow, gateway)])
    waits = []
    with other_gateway.transaction():
        other_gateway.connection.execute("select 1 from pgbroker.run_group for share")
        while (left := updater.seconds_left) is not None:
            waits.append(left)
            clock.now += left
            updater.update(gateway, is_idle=True)
    assert len(waits) == 7
    assert waits[1:] == sorted(waits[1:])
    assert flow.deltas() == 3


def test_database_error_is_logged_and_connection_stays_usable(gateway, other_gateway, flow, caplog):
    flow.member(flow.group())
    updater = RunGroupUpdater()
    updater.record([finish_job(flow, gateway)])
    gateway.connection.execute("set lock_timeout = '50ms'")
    with other_gateway.transaction():
        other_gateway.connection.execute("lock table pgbroker.run_group in access exclusive mode")
        with caplog.at_level(logging.WARNING):
            assert updater.update(gateway, is_idle=True) == frozenset()
    assert "group.update_failed" in caplog.text
    assert updater.seconds_left is None
    assert gateway.fetch_one("find_uncounted_groups", {"after": 0, "batch": 5})


def test_failure_propagates_along_chain_over_several_updates(gateway, flow):
    chain = [flow.job()]
    for _ in range(10):
        chain.append(flow.child(chain[-1]))
    updater = RunGroupUpdater()
    updater.record([finish_job(flow, gateway, JobState.DEAD)])
    updates = 0
    while updater.seconds_left is not None:
        updater.update(gateway, is_idle=True)
        updates += 1
    assert set(flow.states(*chain[1:])) == {JobState.CANCELLED}
    assert 1 < updates < 10
