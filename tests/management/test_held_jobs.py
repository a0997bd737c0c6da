"""The log and the doctor report jobs that are on hold after a failed dependency, because they need an operator."""

import pytest

from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependency_states import OnFailure
from django_pgbroker.maintenance.workflows import DependencyUpdater, GroupAggregator
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.runner import CHECKS
from django_pgbroker.worker.run_groups import RunGroupUpdater
from tests.management.commands import run_suggested_commands
from tests.messages import mentions
from tests.store.workflow_rows import WorkflowRows

FIELDS = {
    "job_type": "shop.send_receipt",
    "queue": "default",
    "tenant": "default",
    "attempt": 0,
    "worker": None,
    "correlation_id": "c-1",
}


@pytest.fixture
def flow(rows):
    return WorkflowRows(rows)


@pytest.fixture
def run_check(rows):
    return lambda **options: CHECKS["held_jobs"](CheckContext("default", rows.gateway), **options)


@pytest.fixture
def tick(rows, caplog):
    """Return a function that runs a maintenance task once and returns its log records, all logged after the commit."""

    def run(task):
        caplog.clear()
        with rows.gateway.transaction():
            result = task.tick(rows.gateway, 100)
        assert not caplog.records
        for report in result.reports:
            report()
        return caplog.records

    return run


def hold(flow, count):
    """Create ``count`` jobs that are on hold once their two dead parents are processed."""
    parents = flow.job(), flow.job()
    held = [flow.child(*parents, on_failure=OnFailure.HOLD) for _ in range(count)]
    for parent in parents:
        flow.kill(parent)
    return held


def test_jobs_held_together_log_a_single_warning(flow, tick):
    held = hold(flow, 20)

    [line] = tick(DependencyUpdater())

    assert (line.levelname, line.event, line.fields) == ("WARNING", "job.held", {"job": held[0], "jobs": 20, **FIELDS})
    assert mentions(line.getMessage(), "shop.send_receipt", "dead")
    assert not tick(DependencyUpdater())


def test_cancelled_and_released_jobs_are_not_reported_as_held(flow, tick, run_check):
    one, other = flow.job(), flow.job()
    flow.child(one, on_failure=OnFailure.RELEASE)
    flow.edge(flow.child(one), job=other, on_failure=OnFailure.HOLD)
    flow.child(flow.job(), on_failure=OnFailure.HOLD)
    flow.kill(one)
    flow.kill(other)
    assert not tick(DependencyUpdater())
    assert run_check().level is Level.OK


def test_hold_after_a_missed_deadline_is_reported(flow, tick, run_check):
    flow.edge(flow.job(), signal="paid", deadline_in=-1, on_failure=OnFailure.HOLD)
    [line] = tick(DependencyUpdater())
    assert mentions(line.getMessage(), "paid", "deadline")
    assert mentions(run_check().summary, "paid", "deadline")


def test_hold_after_a_failed_group_is_logged(flow, tick):
    group, held = flow.group(), flow.job()
    flow.edge(held, group=group, on_failure=OnFailure.HOLD)
    flow.kill(flow.member(group))
    assert [line.fields for line in tick(GroupAggregator())] == [{**FIELDS, "job": held, "jobs": 1}]


def test_worker_logs_the_jobs_it_puts_on_hold(flow, rows, caplog):
    parent = flow.job()
    held = flow.child(parent, on_failure=OnFailure.HOLD)
    updater = RunGroupUpdater()
    updater.record([], [flow.kill(parent)])
    updater.update(rows.gateway, is_idle=True)
    assert [line.fields for line in caplog.records] == [{**FIELDS, "job": held, "jobs": 1}]


def test_the_doctor_warns_until_its_remedy_is_followed(flow, tick, run_check):
    [held] = hold(flow, 1)
    tick(DependencyUpdater())

    found = run_check()
    assert (found.level, found.figures) == (Level.WARNING, {"held": 1, "jobs": [held], "has_more": False})

    run_suggested_commands(found.remedy)
    assert flow.state(held) is JobState.PENDING
    assert run_check().level is Level.OK


def test_doctor_count_is_bounded_and_skips_finished_jobs(flow, tick, run_check):
    held = hold(flow, 10)
    tick(DependencyUpdater())
    figures = run_check(limit=3).figures
    assert (figures["held"], figures["has_more"]) == (3, True)
    for job in held[:-1]:
        flow.end(job, JobState.CANCELLED)
    assert run_check(limit=3).figures == {"held": 1, "jobs": held[-1:], "has_more": False}


def test_doctor_reports_an_incomplete_scan(flow, tick, run_check):
    flow.child(flow.job())
    ended, held = hold(flow, 2)
    tick(DependencyUpdater())
    flow.end(ended, JobState.CANCELLED)
    assert run_check(limit=1).level is Level.INCOMPLETE
    assert run_check().figures["jobs"] == [held]
