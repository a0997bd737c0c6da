"""The next steps that ``pgbroker_jobs show`` suggests for a job with a failed dependency work when you run them."""

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import OnFailure
from tests.management.commands import jobs, run_suggested_commands
from tests.messages import mentions
from tests.store.workflow_rows import WorkflowRows


@pytest.fixture
def flow(rows):
    return WorkflowRows(rows)


def advice(job):
    [edge] = jobs("show", str(job), "--json").json["waits_for"]
    return edge["next_step"]


@pytest.mark.parametrize("policy", [OnFailure.CANCEL, OnFailure.HOLD])
def test_suggested_retry_of_the_root_cause_restores_the_chain(flow, rows, policy):
    first = flow.job()
    middle = flow.child(flow.child(first))
    last = flow.child(middle, on_failure=policy)
    flow.kill(first)
    flow.update_dependents(rows.gateway)
    out = jobs("show", str(last)).out

    run_suggested_commands(out)

    assert any(mentions(line, middle, "shop.send_receipt", "cancelled", first) for line in out.splitlines())
    assert flow.states(first, middle, last) == [JobState.PENDING, JobState.BLOCKED, JobState.BLOCKED]
    assert flow.edges(last) == [(False, False, None)]


def test_two_root_causes_are_suggested_one_after_the_other(flow, rows):
    root_causes = flow.job(), flow.job()
    last = flow.child(flow.child(*root_causes))
    for each in root_causes:
        flow.kill(each)
    for _ in root_causes:
        flow.update_dependents(rows.gateway)
        run_suggested_commands(advice(last))
    flow.update_dependents(rows.gateway)
    assert flow.states(*root_causes, last) == [JobState.PENDING, JobState.PENDING, JobState.BLOCKED]


def test_a_job_that_was_cancelled_while_it_was_held_is_retried_after_its_parent(flow, rows):
    first = flow.job()
    middle = flow.child(first, on_failure=OnFailure.HOLD)
    last = flow.child(middle)
    flow.kill(first)
    flow.update_dependents(rows.gateway)
    jobs("cancel", str(middle))
    flow.update_dependents(rows.gateway)

    assert advice(last) == f"manage.py pgbroker_jobs show {middle}"
    run_suggested_commands(advice(middle))
    run_suggested_commands(advice(last))

    assert flow.states(first, middle, last) == [JobState.PENDING, JobState.BLOCKED, JobState.BLOCKED]


def test_no_retry_is_suggested_for_a_pruned_root_cause(flow, rows):
    first = flow.job()
    middle = flow.child(first)
    last = flow.child(middle)
    flow.end(first, JobState.EXPIRED)
    flow.update_dependents(rows.gateway)
    rows.run("delete from pgbroker.archived_job where id = %s", first)
    assert advice(last) == f"manage.py pgbroker_jobs show {middle}"
