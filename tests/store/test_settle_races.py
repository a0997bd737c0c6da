"""Two connections at one edge: nothing is lost, nothing is done twice, and nobody waits for whom they must not."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import Callback, GroupState, OnFailure
from django_pgbroker.operations.job_verbs import cancel_jobs, redrive_jobs, release_jobs
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.workflows.dependants import read_released, send_release_dependants
from django_pgbroker.store.workflows.group_fold import fold_groups
from django_pgbroker.store.workflows.settle import settle_endings, settle_endings_of
from tests.maintenance.waiting import wait_until
from tests.store.jobs import completed
from tests.store.workflow_scene import Workflow

UNDER_WAY = (
    "select exists (select from pgbroker.job where state in (0, 1)) or exists (select from pgbroker.parent_ending)"
)


@pytest.fixture
def flow(rows) -> Workflow:
    return Workflow(rows)


@pytest.fixture(autouse=True)
def impatient(gateway, rival):
    """Whoever waits for a lock in these tests is wrong, unless a test says otherwise."""
    for each in (gateway, rival):
        each.connection.execute("set lock_timeout = '2s'")


def acknowledge(gateway, claims):
    acknowledge_jobs(gateway, [completed(claim) for claim in claims])
    return read_released(send_release_dependants(gateway, sorted(claim.id for claim in claims))).queues


def is_waiting(rows, gateway):
    return rows.one("select true from pg_locks where pid = %s and not granted", gateway.connection.info.backend_pid)


def test_an_edge_that_is_added_while_its_parent_dies_is_settled(gateway, rival, flow):
    """The producer took its lock first: the death waits, and what tells of it is younger than the edge."""
    parent, child = flow.job(), flow.job()
    with ThreadPoolExecutor(1) as pool:
        with rival.transaction():
            rival.connection.execute("select 1 from pgbroker.job where id = %s for key share", [parent])
            rival.connection.execute("update pgbroker.job set state = 3, unmet = 1 where id = %s", [child])
            rival.connection.execute(
                "insert into pgbroker.job_dependency (job_id, depends_on_job_id) values (%s, %s)", [child, parent]
            )
            killing = pool.submit(cancel_jobs, [parent], actor="ada", reason="wrong")
            wait_until(flow.rows.has_lock_waiter, "the cancel waits")
            assert flow.settle(gateway).edges == 0
        killing.result(60)
    flow.settle(gateway)
    assert (flow.state(child), flow.notices()) == (JobState.CANCELLED, 0)


def test_two_settlers_share_the_work_and_do_nothing_twice(gateway, rival, flow):
    parents = [flow.job() for _ in range(4)]
    group = flow.group()
    children = [flow.child(parent, group=group) for parent in parents for _ in range(5)]
    for parent in parents:
        flow.kill(parent)
    with gateway.transaction():
        first = settle_endings(gateway, 2)
        with rival.transaction():
            second = settle_endings(rival, 100)
    assert (first.told, first.edges) == (0, 2)
    assert second.edges == 10
    flow.settle(gateway)
    assert set(flow.states(*children)) == {JobState.CANCELLED}
    flow.fold(gateway, group)
    row = flow.group_row(group)
    assert (row["member_count"], row["cancelled_count"]) == (20, 20)


def test_many_settlers_at_once_settle_each_edge_once(rivals, gateway, flow):
    group = flow.group()
    parents = [flow.job() for _ in range(20)]
    children = []
    for number in range(60):
        children.append(flow.child(parents[number % 20], parents[(number * 7 + 1) % 20], group=group))
    grandchildren = [flow.child(child, group=group) for child in children]
    for parent in parents:
        flow.kill(parent)
    with ThreadPoolExecutor(4) as pool:
        for each in [pool.submit(flow.settle, rival, 7) for rival in rivals]:
            each.result(60)
    flow.settle(gateway)
    assert set(flow.states(*children, *grandchildren)) == {JobState.CANCELLED}
    assert flow.rows.one("select count(*) from pgbroker.archived_job where id = any(%s)", children) == 60
    flow.fold(gateway, group)
    assert flow.group_row(group)["cancelled_count"] == 120


def test_a_redrive_waits_for_a_settler_and_brings_back_what_it_cancelled(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.kill(parent)
    with ThreadPoolExecutor(1) as pool:
        with gateway.transaction():
            assert settle_endings(gateway, 10).edges == 1
            redriving = pool.submit(redrive_jobs, [parent], actor="ada")
            wait_until(flow.rows.has_lock_waiter, "the redrive waits")
        assert redriving.result(60).changed == 1
    flow.settle(gateway)
    assert flow.states(parent, child) == [JobState.PENDING, JobState.BLOCKED]


def test_a_settler_leaves_a_parent_alone_that_is_being_redriven(gateway, rival, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.kill(parent)
    with rival.transaction():
        rival.connection.execute("select 1 from pgbroker.archived_job where id = %s for update", [parent])
        assert flow.settle(gateway).edges == 0
        assert flow.notices() == 1
        rival.fetch(
            "redrive_jobs",
            {"ids": f"{{{parent}}}", "keep_attempts": False, "timeout_seconds": 1, "is_revival": False},
        )
        assert flow.settle(gateway).edges == 0
    flow.settle(gateway)
    assert (flow.states(parent, child), flow.notices()) == ([JobState.PENDING, JobState.BLOCKED], 0)


def test_a_settler_passes_a_busy_job_over_and_tells_it_later(gateway, rival, flow):
    parent = flow.job()
    children = [flow.child(parent) for _ in range(5)]
    flow.kill(parent)
    with rival.transaction():
        rival.connection.execute("select 1 from pgbroker.job where id = %s for key share", [children[2]])
        flow.settle(gateway, batch=2)
        assert flow.notices() >= 1
        assert flow.states(*children).count(JobState.BLOCKED) == 1
    flow.settle(gateway)
    assert set(flow.states(*children)) == {JobState.CANCELLED}


def test_a_release_and_a_turn_that_satisfies_one_of_the_edges_meet_without_a_deadlock(gateway, rival, flow):
    first, second = flow.job(), flow.job()
    child = flow.child(first, second)
    [claim] = [claim for claim in flow.claim(rival, 1) if claim.id == first]
    with ThreadPoolExecutor(2) as pool:
        with gateway.transaction():
            gateway.connection.execute("select 1 from pgbroker.job where id = %s for key share", [child])
            turn = pool.submit(acknowledge, rival, [claim])
            wait_until(lambda: turn.done() or is_waiting(flow.rows, rival), "the turn has come to the job")
            releasing = pool.submit(release_jobs, [child], actor="ada")
            wait_until(flow.rows.has_lock_waiter, "the release waits")
        turn.result(60)
        releasing.result(60)
    assert (flow.state(child), flow.unmet(child)) == (JobState.PENDING, 0)


def test_a_job_that_is_released_while_its_parent_is_settled_runs_or_is_cancelled_but_not_both(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.kill(parent)
    with ThreadPoolExecutor(1) as pool:
        with gateway.transaction():
            settle_endings(gateway, 10)
            releasing = pool.submit(release_jobs, [child], actor="ada")
            wait_until(flow.rows.has_lock_waiter, "the release waits")
        report = releasing.result(60)
    assert (report.changed, flow.state(child)) == (0, JobState.CANCELLED)


def test_a_job_that_is_cancelled_by_hand_while_its_parent_is_settled_is_cancelled_once(gateway, flow):
    parent = flow.job()
    child = flow.child(parent)
    flow.kill(parent)
    with ThreadPoolExecutor(1) as pool:
        with gateway.transaction():
            settle_endings(gateway, 10)
            cancelling = pool.submit(cancel_jobs, [child], actor="ada", reason="no")
            wait_until(flow.rows.has_lock_waiter, "the cancel waits")
        assert cancelling.result(60).changed == 0
    assert flow.archived(child)["culprit_id"] == parent


def test_a_revived_job_misses_no_parent_that_completes_just_then(gateway, rival, flow):
    """The revival finds the other parent being acknowledged: it comes back afterwards."""
    failing, other = flow.job(), flow.job()
    child = flow.child(failing, other)
    flow.kill(failing)
    flow.settle(gateway)
    [claim] = flow.claim(rival, 1)
    assert claim.id == other
    with rival.transaction():
        acknowledge(rival, [claim])
        redrive_jobs([failing], actor="ada")
        flow.settle(gateway)
        assert flow.state(child) is JobState.CANCELLED
    flow.settle(gateway)
    assert (flow.state(child), flow.unmet(child)) == (JobState.BLOCKED, 1)


# groups


def test_a_group_that_another_fold_has_is_busy_and_nothing_is_counted_twice(gateway, rival, flow):
    group = flow.group()
    flow.end(flow.member(group), JobState.COMPLETED)
    with gateway.transaction():
        assert fold_groups(gateway, [group]).decided == {group}
        folded = flow.fold(rival, group)
        assert (folded.busy, folded.deltas) == ({group}, 0)
    assert flow.fold(rival, group).busy == frozenset()
    assert flow.group_row(group)["completed_count"] == 1


def test_a_delta_that_is_committed_while_another_folds_is_counted_by_the_next_fold(gateway, rival, flow):
    group = flow.group()
    first, second = flow.member(group), flow.member(group)
    with rival.transaction():
        flow.end(first, JobState.COMPLETED)
        rival.connection.execute(
            "insert into pgbroker.run_group_delta (run_group_id, completed) values (%s, 1)", [group]
        )
        flow.fold(gateway, group)
        assert flow.group_state(group) is GroupState.OPEN
    flow.fold(gateway, group)
    assert (flow.group_state(group), flow.group_row(group)["completed_count"]) == (GroupState.COMPLETED, 2)
    assert second


def test_folding_by_four_at_once_counts_each_delta_once_and_decides_once(rivals, gateway, flow):
    group = flow.group()
    callback = flow.job()
    flow.edge(callback, group=group, callback=Callback.COMPLETED)
    for _ in range(200):
        flow.delta(group, members=1)

    def work(rival):
        for _ in range(50):
            rival.connection.execute(
                "insert into pgbroker.run_group_delta (run_group_id, completed) values (%s, 1)", [group]
            )
            with rival.transaction():
                folded = fold_groups(rival, [group], batch=30)
                settle_endings_of(rival, 10, group_ids=folded.decided)

    with ThreadPoolExecutor(4) as pool:
        for each in [pool.submit(work, rival) for rival in rivals]:
            each.result(60)
    while flow.fold(gateway, group).deltas:
        pass
    flow.settle(gateway)
    row = flow.group_row(group)
    assert (row["member_count"], row["completed_count"], row["state"]) == (200, 200, GroupState.COMPLETED)
    assert (flow.state(callback), flow.unmet(callback)) == (JobState.PENDING, 0)


def test_a_producer_that_adds_an_edge_to_a_group_keeps_it_from_being_decided_meanwhile(gateway, rival, flow):
    group = flow.group()
    flow.end(flow.member(group), JobState.COMPLETED)
    child = flow.job()
    with rival.transaction():
        rival.connection.execute("select 1 from pgbroker.run_group where id = %s for share", [group])
        assert flow.fold(gateway, group).busy == {group}
        rival.connection.execute("update pgbroker.job set state = 3, unmet = 1 where id = %s", [child])
        rival.connection.execute(
            "insert into pgbroker.job_dependency (job_id, depends_on_group_id) values (%s, %s)", [child, group]
        )
    flow.fold(gateway, group)
    flow.settle(gateway)
    assert flow.state(child) is JobState.PENDING


def test_acknowledges_and_settlers_in_a_crowd_never_deadlock_and_leave_nobody_blocked(rivals, flow):
    """Diamonds of jobs that complete and jobs that die, told by two settlers beside two workers."""
    tops = [flow.job() for _ in range(60)]
    middles = [flow.child(top, on_failure=list(OnFailure)[top % 2]) for top in tops]
    bottoms = [
        flow.child(middles[number], middles[(number + 7) % 60], tops[(number + 13) % 60], on_failure=OnFailure.RELEASE)
        for number in range(60)
    ]

    deadline = time.monotonic() + 60

    def run(rival):
        # a job becomes pending, or a notice is left, in the transaction that ends what was before
        while rival.connection.execute(UNDER_WAY).fetchone()[0]:
            assert time.monotonic() < deadline, "the work does not end"
            claims = flow.claim(rival, 5)
            if not claims:
                settle(rival)
                continue
            verdicts = [
                completed(claim)._replace(next_state=JobState.DEAD if claim.id % 3 == 0 else JobState.COMPLETED)
                for claim in claims
            ]
            while verdicts:
                with rival.transaction():
                    busy = acknowledge_jobs(rival, verdicts).busy
                    done = [each.job_id for each in verdicts if each.next_state is JobState.COMPLETED]
                    send_release_dependants(rival, sorted(set(done) - busy))
                # a claim of the other worker may hold rows that it did not get for a moment
                verdicts = [each for each in verdicts if each.job_id in busy]

    def settle(rival):
        with rival.transaction():
            return settle_endings(rival, 20)

    def settle_on(rival):
        for _ in range(200):
            settle(rival)

    with ThreadPoolExecutor(4) as pool:
        jobs = [pool.submit(run, rivals[0]), pool.submit(run, rivals[1])]
        jobs += [pool.submit(settle_on, rivals[2]), pool.submit(settle_on, rivals[3])]
        for each in jobs:
            each.result(60)
    flow.settle(rivals[0])
    left = [job for job in (*tops, *middles, *bottoms) if flow.state(job) in {JobState.BLOCKED, JobState.RUNNING}]
    assert left == []


@pytest.mark.parametrize("held", ["job", "job_dependency"])
def test_a_turn_waits_for_nobody_who_holds_a_dependant_or_its_edge(gateway, rival, flow, held):
    parent, other = flow.job(), flow.job()
    child, free = flow.child(parent), flow.child(parent)
    [claim] = [each for each in flow.claim(gateway, 2) if each.id == parent]
    column = "id" if held == "job" else "job_id"
    with rival.transaction():
        rival.connection.execute(f"select 1 from pgbroker.{held} where {column} = %s for update", [child])
        with gateway.transaction():
            acknowledge(gateway, [claim])
        assert flow.states(child, free) == [JobState.BLOCKED, JobState.PENDING]
        assert flow.notices() == 1
        flow.settle(gateway)
        assert flow.notices() == 1
    flow.settle(gateway)
    assert flow.states(child, other) == [JobState.PENDING, JobState.RUNNING]
    assert flow.notices() == 0


def test_a_redrive_beside_who_satisfies_an_edge_counts_it(gateway, rival, flow):
    child = flow.job(JobState.BLOCKED)
    edge = flow.edge(child, signal="go")
    cancel_jobs([child], actor="ada", reason="wrong")
    with ThreadPoolExecutor(1) as pool:
        with rival.transaction():
            rival.connection.execute("update pgbroker.job_dependency set satisfied = true where id = %s", [edge])
            redriving = pool.submit(redrive_jobs, [child], actor="ada")
            wait_until(flow.rows.has_lock_waiter, "the redrive waits")
        redriving.result(60)
    assert (flow.state(child), flow.unmet(child)) == (JobState.PENDING, 0)
