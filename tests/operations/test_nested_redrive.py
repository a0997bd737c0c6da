"""Redriving a run group whose members depend on its nested groups."""

import pytest

from django_pgbroker import cancel_group, cancel_job, enqueue, redrive_group, run_group
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.maintenance.workflows import DependencyUpdater, GroupAggregator
from django_pgbroker.models import ParentEnding, RunGroupDelta
from tests.fixtures.schedules import JOB
from tests.operations.dependency_helpers import finish

pytestmark = pytest.mark.usefixtures("schedules")


def run_maintenance_until_idle(gateway):
    for _ in range(20):
        for task in (DependencyUpdater(), GroupAggregator()):
            with gateway.transaction():
                task.tick(gateway, 100)
        if not (ParentEnding.objects.exists() or RunGroupDelta.objects.exists()):
            return
    raise AssertionError("maintenance did not become idle")


def make_stages(after=None):
    """Create a run group with two stages, each a nested group followed by a member that depends on it."""
    steps = []
    with run_group("daily") as outer:
        for name in ("load", "bill"):
            with run_group(name, parent=outer) as inner:
                steps.append(inner.enqueue(JOB, {}, depends_on=after))
            after = outer.enqueue(JOB, {}, depends_on=inner)
            steps.append(after)
    return outer, steps


@pytest.mark.parametrize("final_state", ["cancelled", "dead"])
def test_one_redrive_restores_all_stages_in_order(gateway, final_state):
    outer, steps = make_stages()
    if final_state == "dead":
        finish(steps[0], JobState.DEAD)
    else:
        cancel_group("daily", actor="ada")
    run_maintenance_until_idle(gateway)
    assert outer.status() is (GroupState.FAILED if final_state == "dead" else GroupState.CANCELLED)

    assert redrive_group("daily", actor="ada").refusals == ()

    for position, step in enumerate(steps):
        run_maintenance_until_idle(gateway)
        assert [each.status() for each in steps[position:]] == [JobState.PENDING, *[JobState.BLOCKED] * (3 - position)]
        finish(step)
    run_maintenance_until_idle(gateway)
    assert outer.status() is GroupState.COMPLETED


def test_members_blocked_by_cancelled_outside_job_are_each_refused_once(gateway):
    outside = enqueue(JOB, {})
    _, steps = make_stages(outside)
    cancel_job(outside.id, actor="ada")
    run_maintenance_until_idle(gateway)

    report = redrive_group("daily", actor="ada")

    assert (report.changed, report.refused) == (0, 4)
    assert {refusal.job_id for refusal in report.refusals} == {step.id for step in steps}
