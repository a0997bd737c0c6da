"""Test races while updating dependents and run groups: no lost updates, duplicates or unexpected lock waits."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure
from django_pgbroker.operations.actions.jobs import cancel_jobs, redrive_jobs, release_jobs
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.workflows.dependents import (
    process_dependency_updates,
    process_dependency_updates_of,
    read_released,
    send_release_dependents,
)
from django_pgbroker.store.workflows.run_groups import aggregate_groups
from tests.maintenance.waiting import wait_until
from tests.store.jobs import completed
from tests.store.workflow_rows import WorkflowRows

UNDER_WAY = (
    "select exists (select from pgbroker.job where state in (0, 1)) or exists (select from pgbroker.parent_ending)"
)


@pytest.fixture
def flow(rows) -> WorkflowRows:
    return WorkflowRows(rows)


@pytest.fixture(autouse=True)
def short_lock_timeout(gateway, other_gateway):
    """Set a short lock timeout, because these connections shouldn't wait for locks unless a test says so."""
    for each in (gateway, other_gateway):
        each.connection.execute("set lock_timeout = '2s'")


def acknowledge(gateway, claims):
    acknowledge_jobs(gateway, [completed(claim) for claim in claims])
    return list(read_released(send_release_dependents(gateway, sorted(claim.id for claim in claims))).queues)


def is_waiting(rows, gateway):
    return rows.one("select true from pg_locks where pid = %s and not granted", gateway.connection.info.backend_pid)


def test_dependency_added_while_parent_is_cancelled_is_updated(gateway, other_gateway, flow):
    """The producer locks first, so the cancel waits and its parent ending is recorded after the dependency."""
    parent, child = flow.job(), flow.job()
    with ThreadPoolExecutor(1) as pool:
        with other_gateway.transaction():
            other_gateway.connection.execute("select 1 from pgbroker.job where id = %s for key share", [parent])
            other_gateway.connection.execute("update pgbroker.job set state = 3, unmet = 1 where id = %s", [child])
            other_gateway.connection.execute(
                "insert into pgbroker.job_dependency (job_id, depends_on_job_id) values (%s, %s)", [child, parent]
            )
            killing = pool.submit(cancel_jobs, [parent], actor="ada", reason="wrong")
            wait_until(flow.rows.has_lock_waiter, "the cancel waits")
            assert flow.update_dependents(gateway).edges == 0
        killing.result(60)
    flow.update_dependents(gateway)
    assert (flow.state(child), flow.notices()) == (JobState.CANCELLED, 0)


def test_two_updaters_share_work_without_duplicates(gateway, other_gateway, flow):
    parents = [flow.job() for _ in range(4)]
    group = flow.group()
    children = [flow.child(parent, group=group) for parent in parents for _ in range(5)]
    for parent in parents:
        flow.kill(parent)
    with gateway.transaction():
        first = process_dependency_updates(gateway, 2)
        with other_gateway.transaction():
            second = process_dependency_updates(other_gateway, 100)
    assert (first.finished, first.edges) == (0, 2)
    assert second.edges == 10
    flow.update_dependents(gateway)
    assert set(flow.states(*children)) == {JobState.CANCELLED}
    flow.aggregate(gateway, group)
    row = flow.group_row(group)
    assert (row["member_count"], row["cancelled_count"]) == (20, 20)


def test_many_concurrent_updaters_process_each_dependency_once(gateways, gateway, flow):
    group = flow.group()
    parents = [flow.job() for _ in range(20)]
    children = []
    for number in range(60):
        children.append(flow.child(parents[number % 20], parents[(number * 7 + 1) % 20], group=group))
    grandchildren = [flow.child(child, group=group) for child in children]
    for parent in parents:
        flow.kill(parent)
    with ThreadPoolExecutor(4) as pool:
        for each in [pool.submit(flow.update_dependents, other_gateway, 7) for other_gateway in gateways]:
            each.result(60)
    flow.update_dependents(gateway)
    assert set(flow.states(*children, *grandchildren)) == {JobState.CANCELLED}
    assert flow.rows.one("select count(*) from pgbroker.archived_job where id = any(%s)", children) == 60
    flow.aggregate(gateway, group)
    assert flow.group_row(group)["cancelled_count"] == 120


def test_redrive_waits_for_updater_and_restores_cancelled_dependents(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.kill(parent)
    with ThreadPoolExecutor(1) as pool:
        with gateway.transaction():
            assert process_dependency_updates(gateway, 10).edges == 1
            redriving = pool.submit(redrive_jobs, [parent], actor="ada")
            wait_until(flow.rows.has_lock_waiter, "the redrive waits")
        assert redriving.result(60).changed == 1
    flow.update_dependents(gateway)
    assert flow.states(parent, child) == [JobState.PENDING, JobState.BLOCKED]


def test_updater_skips_parent_being_redriven(gateway, other_gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.kill(parent)
    with other_gateway.transaction():
        other_gateway.connection.execute("select 1 from pgbroker.archived_job where id = %s for update", [parent])
        assert flow.update_dependents(gateway).edges == 0
        assert flow.notices() == 1
        other_gateway.fetch(
            "redrive_jobs",
            {
                "ids": f"{{{parent}}}",
                "keep_attempts": False,
                "timeout_seconds": 1,
                "is_revival": False,
                "at_most_once": "{}",
            },
        )
        assert flow.update_dependents(gateway).edges == 0
    flow.update_dependents(gateway)
    assert (flow.states(parent, child), flow.notices()) == ([JobState.PENDING, JobState.BLOCKED], 0)


def test_updater_skips_locked_dependent_and_updates_it_later(gateway, other_gateway, flow):
    parent = flow.job()
    children = [flow.child(parent) for _ in range(5)]
    flow.kill(parent)
    with other_gateway.transaction():
        other_gateway.connection.execute("select 1 from pgbroker.job where id = %s for key share", [children[2]])
        flow.update_dependents(gateway, batch=2)
        assert flow.notices() >= 1
        assert flow.states(*children).count(JobState.BLOCKED) == 1
    flow.update_dependents(gateway)
    assert set(flow.states(*children)) == {JobState.CANCELLED}


def test_manual_release_and_acknowledge_do_not_deadlock(gateway, other_gateway, flow):
    first, second = flow.job(), flow.job()
    child = flow.child(first, second)
    [claim] = [claim for claim in flow.claim(other_gateway, 1) if claim.id == first]
    with ThreadPoolExecutor(2) as pool:
        with gateway.transaction():
            gateway.connection.execute("select 1 from pgbroker.job where id = %s for key share", [child])
            cycle = pool.submit(acknowledge, other_gateway, [claim])
            wait_until(
                lambda: cycle.done() or is_waiting(flow.rows, other_gateway), "the acknowledgement has reached the job"
            )
            releasing = pool.submit(release_jobs, [child], actor="ada")
            wait_until(lambda: releasing.done() or flow.rows.has_lock_waiter(), "the release has reached the job")
        cycle.result(60)
        releasing.result(60)
    assert (flow.state(child), flow.unmet(child)) == (JobState.PENDING, 0)


def test_release_racing_with_updater_finds_job_already_cancelled(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.kill(parent)
    with ThreadPoolExecutor(1) as pool:
        with gateway.transaction():
            process_dependency_updates(gateway, 10)
            releasing = pool.submit(release_jobs, [child], actor="ada")
            wait_until(flow.rows.has_lock_waiter, "the release waits")
        report = releasing.result(60)
    assert (report.changed, flow.state(child)) == (0, JobState.CANCELLED)


def test_manual_cancel_racing_with_updater_cancels_job_once(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.kill(parent)
    with ThreadPoolExecutor(1) as pool:
        with gateway.transaction():
            process_dependency_updates(gateway, 10)
            cancelling = pool.submit(cancel_jobs, [child], actor="ada", reason="no")
            wait_until(flow.rows.has_lock_waiter, "the cancel waits")
        assert cancelling.result(60).changed == 0
    assert flow.archived(child)["culprit_id"] == parent


def test_restored_job_sees_parent_that_completes_concurrently(gateway, other_gateway, flow):
    """The other parent is being acknowledged, so the job is only restored after that commits."""
    failing, other = flow.job(), flow.job()
    child = flow.child(failing, other)
    flow.kill(failing)
    flow.update_dependents(gateway)
    [claim] = flow.claim(other_gateway, 1)
    assert claim.id == other
    with other_gateway.transaction():
        acknowledge(other_gateway, [claim])
        redrive_jobs([failing], actor="ada")
        flow.update_dependents(gateway)
        assert flow.state(child) is JobState.CANCELLED
    flow.update_dependents(gateway)
    assert (flow.state(child), flow.unmet(child)) == (JobState.BLOCKED, 1)


# Run groups


def test_group_being_aggregated_is_busy_and_not_counted_twice(gateway, other_gateway, flow):
    group = flow.group()
    flow.end(flow.member(group), JobState.COMPLETED)
    with gateway.transaction():
        assert aggregate_groups(gateway, [group]).decided == {group}
        aggregated = flow.aggregate(other_gateway, group)
        assert (aggregated.busy, aggregated.deltas) == ({group}, 0)
    assert flow.aggregate(other_gateway, group).busy == frozenset()
    assert flow.group_row(group)["completed_count"] == 1


def test_delta_committed_during_aggregation_is_counted_next_time(gateway, other_gateway, flow):
    group = flow.group()
    first, second = flow.member(group), flow.member(group)
    with other_gateway.transaction():
        flow.end(first, JobState.COMPLETED)
        other_gateway.connection.execute(
            "insert into pgbroker.run_group_delta (run_group_id, completed) values (%s, 1)", [group]
        )
        flow.aggregate(gateway, group)
        assert flow.group_state(group) is GroupState.OPEN
    flow.aggregate(gateway, group)
    assert (flow.group_state(group), flow.group_row(group)["completed_count"]) == (GroupState.COMPLETED, 2)
    assert second


def test_concurrent_aggregation_counts_each_delta_once(gateways, gateway, flow):
    group = flow.group()
    callback = flow.job()
    flow.edge(callback, group=group, callback=Callback.COMPLETED)
    for _ in range(200):
        flow.delta(group, members=1)

    def work(other_gateway):
        for _ in range(50):
            other_gateway.connection.execute(
                "insert into pgbroker.run_group_delta (run_group_id, completed) values (%s, 1)", [group]
            )
            with other_gateway.transaction():
                aggregated = aggregate_groups(other_gateway, [group], batch=30)
                process_dependency_updates_of(other_gateway, 10, group_ids=aggregated.decided)

    with ThreadPoolExecutor(4) as pool:
        for each in [pool.submit(work, other_gateway) for other_gateway in gateways]:
            each.result(60)
    while flow.aggregate(gateway, group).deltas:
        pass
    flow.update_dependents(gateway)
    row = flow.group_row(group)
    assert (row["member_count"], row["completed_count"], row["state"]) == (200, 200, GroupState.COMPLETED)
    assert (flow.state(callback), flow.unmet(callback)) == (JobState.PENDING, 0)


def test_group_cannot_finish_while_dependency_on_it_is_being_added(gateway, other_gateway, flow):
    group = flow.group()
    flow.end(flow.member(group), JobState.COMPLETED)
    child = flow.job()
    with other_gateway.transaction():
        other_gateway.connection.execute("select 1 from pgbroker.run_group where id = %s for share", [group])
        assert flow.aggregate(gateway, group).busy == {group}
        other_gateway.connection.execute("update pgbroker.job set state = 3, unmet = 1 where id = %s", [child])
        other_gateway.connection.execute(
            "insert into pgbroker.job_dependency (job_id, depends_on_group_id) values (%s, %s)", [child, group]
        )
    flow.aggregate(gateway, group)
    flow.update_dependents(gateway)
    assert flow.state(child) is JobState.PENDING


def test_concurrent_workers_and_updaters_leave_no_job_blocked(gateways, flow):
    """Two workers and two updaters process diamond-shaped graphs of jobs that complete or die, without deadlocks."""
    tops = [flow.job() for _ in range(60)]
    middles = [flow.child(top, on_failure=list(OnFailure)[top % 2]) for top in tops]
    bottoms = [
        flow.child(middles[number], middles[(number + 7) % 60], tops[(number + 13) % 60], on_failure=OnFailure.RELEASE)
        for number in range(60)
    ]

    deadline = time.monotonic() + 60

    def run(other_gateway):
        # Finishing a job unblocks its dependents or records a parent ending in the same transaction, so this check
        # can't miss work.
        while other_gateway.connection.execute(UNDER_WAY).fetchone()[0]:
            assert time.monotonic() < deadline, "the work does not end"
            claims = flow.claim(other_gateway, 5)
            if not claims:
                update_dependents(other_gateway)
                continue
            results = [
                completed(claim)._replace(next_state=JobState.DEAD if claim.id % 3 == 0 else JobState.COMPLETED)
                for claim in claims
            ]
            while results:
                with other_gateway.transaction():
                    busy = acknowledge_jobs(other_gateway, results).busy
                    done = [each.job_id for each in results if each.next_state is JobState.COMPLETED]
                    send_release_dependents(other_gateway, sorted(set(done) - busy))
                # The other worker's claim can briefly lock rows that it doesn't take.
                results = [each for each in results if each.job_id in busy]

    def update_dependents(other_gateway):
        with other_gateway.transaction():
            return process_dependency_updates(other_gateway, 20)

    def keep_updating_dependents(other_gateway):
        for _ in range(200):
            update_dependents(other_gateway)

    with ThreadPoolExecutor(4) as pool:
        jobs = [pool.submit(run, gateways[0]), pool.submit(run, gateways[1])]
        jobs += [pool.submit(keep_updating_dependents, gateways[2]), pool.submit(keep_updating_dependents, gateways[3])]
        for each in jobs:
            each.result(60)
    flow.update_dependents(gateways[0])
    left = [job for job in (*tops, *middles, *bottoms) if flow.state(job) in {JobState.BLOCKED, JobState.RUNNING}]
    assert left == []


@pytest.mark.parametrize("held", ["job", "job_dependency"])
def test_acknowledge_does_not_wait_for_locked_dependent_or_dependency(gateway, other_gateway, flow, held):
    parent, other = flow.job(), flow.job()
    child, free = flow.child(parent), flow.child(parent)
    [claim] = [each for each in flow.claim(gateway, 2) if each.id == parent]
    column = "id" if held == "job" else "job_id"
    with other_gateway.transaction():
        other_gateway.connection.execute(f"select 1 from pgbroker.{held} where {column} = %s for update", [child])
        with gateway.transaction():
            acknowledge(gateway, [claim])
        assert flow.states(child, free) == [JobState.BLOCKED, JobState.PENDING]
        assert flow.notices() == 1
        flow.update_dependents(gateway)
        assert flow.notices() == 1
    flow.update_dependents(gateway)
    assert flow.states(child, other) == [JobState.PENDING, JobState.RUNNING]
    assert flow.notices() == 0


def test_redrive_sees_concurrently_satisfied_dependency(gateway, other_gateway, flow):
    child = flow.job(JobState.BLOCKED)
    edge = flow.edge(child, signal="go")
    cancel_jobs([child], actor="ada", reason="wrong")
    with ThreadPoolExecutor(1) as pool:
        with other_gateway.transaction():
            other_gateway.connection.execute(
                "update pgbroker.job_dependency set satisfied = true where id = %s", [edge]
            )
            redriving = pool.submit(redrive_jobs, [child], actor="ada")
            wait_until(flow.rows.has_lock_waiter, "the redrive waits")
        redriving.result(60)
    assert (flow.state(child), flow.unmet(child)) == (JobState.PENDING, 0)
