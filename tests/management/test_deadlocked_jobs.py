"""The doctor finds jobs that wait for each other through a sequence and a dependency."""

import pytest

from django_pgbroker import Dependency, JobState, open_group, release_jobs
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.runner import CHECKS
from django_pgbroker.testing import run_jobs
from tests.worker.handlers import declare

__all__ = ["declare"]

pytestmark = pytest.mark.oldest


@pytest.fixture
def step(declare, rows):
    return declare("tests.step", sequence_key="{key}")(lambda key: None)


@pytest.fixture
def deadlocked(rows):
    def deadlocked():
        run_jobs()
        finding = CHECKS["deadlocks"](CheckContext("default", rows.gateway))
        assert finding.level is (Level.ALARM if finding.figures["jobs"] else Level.OK)
        return set(finding.figures["jobs"])

    return deadlocked


@pytest.mark.parametrize("is_nested", [False, True])
def test_a_job_that_waits_for_a_group_with_a_later_job_of_its_sequence(step, deadlocked, is_nested):
    group = open_group("outer")
    first = step.using(depends_on=group).enqueue("a")
    inner = open_group("inner", parent=group) if is_nested else group
    inner.add(step.s("other"))
    step.enqueue("a")
    assert deadlocked() == set()
    member = inner.add(step.s("a"))
    assert deadlocked() == {first.id, member.id}
    release_jobs([first.id], actor="test")
    assert (deadlocked(), member.status()) == (set(), JobState.COMPLETED)


def test_a_cycle_through_two_sequences_and_a_deferred_dependency(step, deadlocked):
    group = open_group("group")
    first = step.using(depends_on=Dependency({"kind": "job", "key": "last"}, deferred=True, deadline=3600)).enqueue("a")
    others = [step.using(depends_on=group).enqueue("b"), group.add(step.s("a")), step.using(key="last").enqueue("b")]
    assert deadlocked() == {each.id for each in (first, *others)}


def test_a_callback_in_the_sequence_of_its_members_is_no_deadlock(step, deadlocked):
    open_group("group", on_completed=step.s("a")).add(step.using(delay=3600).s("a"))
    assert deadlocked() == set()
