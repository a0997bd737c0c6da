"""Test that real workers finish chains, fan-ins and callbacks without any maintenance task."""

import pytest

from django_pgbroker import enqueue
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure
from tests.maintenance.rows import Rows
from tests.maintenance.waiting import wait_until
from tests.store.workflow_rows import WorkflowRows


class Flow(WorkflowRows):
    """Builds dependencies between jobs that run real handlers. Queues stay paused until ``begin()``."""

    def __init__(self, rows: Rows) -> None:
        super().__init__(rows)
        self.rows.run("update pgbroker.queue set paused_at = now()")

    def add_job(self, handler, *parents: int, group: int | None = None, **edge) -> int:
        job_id = enqueue(handler).id
        for parent in parents:
            self.edge(job_id, job=parent, **edge)
        if group is not None:
            self.join_group(job_id, group)
        return job_id

    def begin(self) -> None:
        """Resume the queues. Call this after adding all dependencies."""
        self.rows.run("update pgbroker.queue set paused_at = null")


@pytest.fixture
def flow(rows) -> Flow:
    return Flow(rows)


@pytest.fixture
def handlers(declare):
    """Return a handler that succeeds and a handler that fails permanently."""

    @declare(max_attempts=1)
    def good() -> None: ...

    @declare(max_attempts=1)
    def bad() -> None:
        raise ValueError("no")

    return good, bad


def are_finished(flow, *ids):
    return all((state := flow.state(job_id)) is not None and state.is_finished for job_id in ids)


def test_failure_in_chain_cancels_later_jobs_without_maintenance(start, flow, handlers):
    good, bad = handlers
    chain = [flow.add_job(good)]
    for handler in (good, bad, *[good] * 12):
        chain.append(flow.add_job(handler, chain[-1]))
    saved = flow.add_job(good, chain[3], on_failure=OnFailure.RELEASE)
    flow.begin()

    worker = start()
    wait_until(lambda: are_finished(flow, *chain[:3], saved), "the chain runs")
    wait_until(lambda: are_finished(flow, *chain), "the rest is cancelled")
    worker.drain()

    assert flow.states(*chain) == [
        JobState.COMPLETED, JobState.COMPLETED, JobState.DEAD, *[JobState.CANCELLED] * 12,
    ]  # fmt: skip
    assert flow.archived(chain[-1])["culprit_id"] == chain[2]
    assert flow.state(saved) is JobState.COMPLETED


def test_group_callback_runs_once_after_last_member(start, flow, handlers):
    good, _ = handlers
    group = flow.group()
    members = [flow.add_job(good, group=group) for _ in range(200)]
    callback = flow.add_job(good)
    flow.edge(callback, group=group, callback=Callback.COMPLETED)
    flow.begin()

    workers = [start(concurrency=4), start(concurrency=4)]
    wait_until(lambda: are_finished(flow, callback), "the callback runs")
    for worker in workers:
        worker.drain()

    assert set(flow.states(*members)) == {JobState.COMPLETED}
    assert flow.group_state(group) is GroupState.COMPLETED
    last = flow.rows.one("select max(finished_at) from pgbroker.archived_job where run_group_id = %s", group)
    assert flow.rows.one("select leased_at from pgbroker.execution where job_id = %s", callback) > last
    assert flow.rows.one("select count(*) from pgbroker.execution where job_id = %s", callback) == 1


def test_dead_member_runs_failure_callbacks_and_cancels_success_callback(start, flow, handlers):
    good, bad = handlers
    group = flow.group()
    members = [flow.add_job(handler, group=group) for handler in (good, bad, good)]
    on = {callback: flow.add_job(good) for callback in Callback}
    for callback, job_id in on.items():
        flow.edge(job_id, group=group, callback=callback)
    flow.begin()

    worker = start()
    wait_until(lambda: are_finished(flow, *members, *on.values()), "all is over")
    worker.drain()

    assert flow.states(*on.values()) == [JobState.CANCELLED, JobState.COMPLETED, JobState.COMPLETED]
    assert flow.group_row(group)["culprit_id"] == members[1]


def test_nested_groups_complete_and_run_outer_callback(start, flow, handlers):
    good, _ = handlers
    outer = flow.group("outer")
    inner = [flow.group(f"inner {number}", parent=outer) for number in range(3)]
    for group in inner:
        for _ in range(5):
            flow.add_job(good, group=group)
    callback = flow.add_job(good)
    flow.edge(callback, group=outer, callback=Callback.COMPLETED)
    flow.begin()

    worker = start()
    wait_until(lambda: are_finished(flow, callback), "the callback runs")
    worker.drain()

    assert {flow.group_state(each) for each in (outer, *inner)} == {GroupState.COMPLETED}


def test_until_empty_also_runs_callbacks(run_until_empty, flow, handlers):
    good, _ = handlers
    group = flow.group()
    flow.add_job(good, group=group)
    callback = flow.add_job(good)
    flow.edge(callback, group=group)
    flow.begin()
    assert run_until_empty() == 0
    assert flow.state(callback) is JobState.COMPLETED


def test_locked_group_is_updated_once_unlocked(start, other_gateway, flow, handlers, monkeypatch):
    # Keep retrying on a slow machine, because no maintenance task is running to take over.
    monkeypatch.setattr("django_pgbroker.worker.run_groups._MAX_TRIES", 100)
    good, _ = handlers
    group = flow.group()
    member = flow.add_job(good, group=group)
    callback = flow.add_job(good)
    flow.edge(callback, group=group)
    with other_gateway.transaction():
        other_gateway.connection.execute("select 1 from pgbroker.run_group for share")
        flow.begin()
        worker = start()
        wait_until(lambda: are_finished(flow, member), "the member runs")
        assert flow.group_state(group) is GroupState.OPEN
    wait_until(lambda: are_finished(flow, callback), "the callback runs")
    worker.drain()


def test_successful_jobs_without_groups_run_no_group_statements(start, flow, handlers, monkeypatch):
    from django_pgbroker.store.gateway import Gateway

    sent: list[str] = []
    send = Gateway.send

    def note(self, name, params=None):
        sent.append(name)
        return send(self, name, params)

    monkeypatch.setattr(Gateway, "send", note)
    good, _ = handlers
    jobs = [flow.add_job(good) for _ in range(20)]
    flow.begin()
    worker = start()
    wait_until(lambda: are_finished(flow, *jobs), "they run")
    worker.drain()
    assert "acknowledge_successes" in sent
    by_the_worker = {"lock_groups", "aggregate_groups", "lock_dependency_updates_of"}
    assert by_the_worker.isdisjoint(sent)
