"""Test RunGroupUpdater, which updates run groups and dependents between a worker's poll cycles."""

import logging

import pytest

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.worker import run_groups
from django_pgbroker.worker.run_groups import RunGroupUpdater
from tests.store.jobs import completed, verdict
from tests.store.workflow_scene import Workflow


@pytest.fixture
def flow(rows) -> Workflow:
    return Workflow(rows)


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


def end(flow, gateway, state=JobState.COMPLETED):
    """Claim and acknowledge one job, and return its result and claim."""
    [claim] = flow.claim(gateway, 1)
    outcome = Outcome.COMPLETED if state is JobState.COMPLETED else Outcome.FAILED
    said = completed(claim) if state is JobState.COMPLETED else verdict(claim, outcome, state)
    acknowledge_jobs(gateway, [said])
    return said, claim


def test_completed_job_without_group_needs_no_update(gateway, flow):
    flow.job()
    endings = RunGroupUpdater()
    endings.note([end(flow, gateway)])
    assert endings.seconds_left is None


def test_retried_member_needs_no_update(gateway, flow):
    flow.member(flow.group())
    endings = RunGroupUpdater()
    endings.note([end(flow, gateway, JobState.SCHEDULED)])
    assert endings.seconds_left is None


def test_idle_worker_updates_immediately_and_busy_worker_waits(gateway, flow, clock):
    group = flow.group()
    for _ in range(3):
        flow.member(group)
    endings = RunGroupUpdater()
    endings.note([end(flow, gateway)])
    assert endings.seconds_left > 0, "a busy worker tells of failures first"
    endings.settle(gateway, is_idle=False)
    assert flow.group_row(group)["completed_count"] == 0
    endings.note([end(flow, gateway)])
    endings.settle(gateway, is_idle=True)
    assert flow.group_row(group)["completed_count"] == 2
    assert endings.seconds_left is None
    endings.note([end(flow, gateway)])
    clock.now += endings.seconds_left
    endings.settle(gateway, is_idle=False)
    assert flow.group_state(group) is GroupState.COMPLETED


def test_locked_group_is_retried_with_backoff_then_left_to_maintenance(gateway, rival, flow, clock):
    group = flow.group()
    flow.member(group)
    endings = RunGroupUpdater()
    endings.note([end(flow, gateway)])
    waits = []
    with rival.transaction():
        rival.connection.execute("select 1 from pgbroker.run_group for share")
        while (left := endings.seconds_left) is not None:
            waits.append(left)
            clock.now += left
            endings.settle(gateway, is_idle=True)
    assert len(waits) == 7
    assert waits[1:] == sorted(waits[1:])
    assert flow.deltas() == 3


def test_database_error_is_logged_and_connection_stays_usable(gateway, rival, flow, caplog):
    flow.member(flow.group())
    endings = RunGroupUpdater()
    endings.note([end(flow, gateway)])
    gateway.connection.execute("set lock_timeout = '50ms'")
    with rival.transaction():
        rival.connection.execute("lock table pgbroker.run_group in access exclusive mode")
        with caplog.at_level(logging.WARNING):
            assert endings.settle(gateway, is_idle=True) == frozenset()
    assert "group.not_settled" in caplog.text
    assert endings.seconds_left is None
    assert gateway.fetch_one("find_uncounted_groups", {"after": 0, "batch": 5})


def test_failure_propagates_along_chain_over_several_updates(gateway, flow):
    chain = [flow.job()]
    for _ in range(10):
        chain.append(flow.child(chain[-1]))
    endings = RunGroupUpdater()
    endings.note([end(flow, gateway, JobState.DEAD)])
    looks = 0
    while endings.seconds_left is not None:
        endings.settle(gateway, is_idle=True)
        looks += 1
    assert set(flow.states(*chain[1:])) == {JobState.CANCELLED}
    assert 1 < looks < 10
