"""What ``pgbroker_jobs show`` advises for a job behind a failure works when it is followed."""

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import OnFailure
from tests.management.commands import follow, jobs
from tests.messages import mentions
from tests.store.workflow_scene import Workflow


@pytest.fixture
def flow(rows):
    return Workflow(rows)


def advice(job):
    [edge] = jobs("show", str(job), "--json").json["waits_for"]
    return edge["next_step"]


@pytest.mark.parametrize("policy", [OnFailure.CANCEL, OnFailure.HOLD])
def test_the_end_of_a_chain_names_the_culprit_whose_retry_brings_all_back(flow, rows, policy):
    first = flow.job()
    middle = flow.child(flow.child(first))
    last = flow.child(middle, on_failure=policy)
    flow.kill(first)
    flow.settle(rows.gateway)
    out = jobs("show", str(last)).out

    follow(out)

    assert any(mentions(line, middle, "shop.send_receipt", "cancelled", first) for line in out.splitlines())
    assert flow.states(first, middle, last) == [JobState.PENDING, JobState.BLOCKED, JobState.BLOCKED]
    assert flow.edges(last) == [(False, False, None)]


def test_two_culprits_are_advised_one_after_the_other(flow, rows):
    culprits = flow.job(), flow.job()
    last = flow.child(flow.child(*culprits))
    for each in culprits:
        flow.kill(each)
    for _ in culprits:
        flow.settle(rows.gateway)
        follow(advice(last))
    flow.settle(rows.gateway)
    assert flow.states(*culprits, last) == [JobState.PENDING, JobState.PENDING, JobState.BLOCKED]


def test_a_job_that_was_cancelled_while_it_was_held_is_retried_after_its_parent(flow, rows):
    first = flow.job()
    middle = flow.child(first, on_failure=OnFailure.HOLD)
    last = flow.child(middle)
    flow.kill(first)
    flow.settle(rows.gateway)
    jobs("cancel", str(middle))
    flow.settle(rows.gateway)

    assert advice(last) == f"manage.py pgbroker_jobs show {middle}"
    follow(advice(middle))
    follow(advice(last))

    assert flow.states(first, middle, last) == [JobState.PENDING, JobState.BLOCKED, JobState.BLOCKED]


def test_no_retry_is_advised_of_a_culprit_whose_history_is_pruned(flow, rows):
    first = flow.job()
    middle = flow.child(first)
    last = flow.child(middle)
    flow.end(first, JobState.EXPIRED)
    flow.settle(rows.gateway)
    rows.run("delete from pgbroker.archived_job where id = %s", first)
    assert advice(last) == f"manage.py pgbroker_jobs show {middle}"
