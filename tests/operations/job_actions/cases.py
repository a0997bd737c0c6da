"""A test case for every job action, with options that cause a change and the expected state."""

from collections.abc import Callable
from datetime import timedelta
from typing import Any, NamedTuple

from django_pgbroker.domain import actions
from django_pgbroker.domain.action_report import ActionReport
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.operations.actions import jobs
from django_pgbroker.operations.actions.job_selection import change_jobs
from tests.factories import ArchivedJobFactory, JobFactory, QueueFactory

OTHER_QUEUE = "elsewhere"


class ActionCase(NamedTuple):
    """An action, a function that applies it to a job ID, and a function that maps the old state to the new one."""

    action: Action
    call: Callable[..., ActionReport]
    target: Callable[[JobState], JobState]


def _to(state: JobState) -> Callable[[JobState], JobState]:
    return lambda _origin: state


def _stay(origin: JobState) -> JobState:
    return origin


def _cancelled(origin: JobState) -> JobState:
    return JobState.RUNNING if origin is JobState.RUNNING else JobState.CANCELLED


def _clone(job_id: int, **requester: Any) -> ActionReport:
    return change_jobs(actions.CLONE_JOB, job_id, {}, **requester)


ACTION_CASES = [
    ActionCase(actions.CANCEL_JOB, jobs.cancel_jobs, _cancelled),
    ActionCase(actions.RUN_JOB_NOW, jobs.run_jobs_now, _to(JobState.PENDING)),
    ActionCase(actions.RETRY_JOB, jobs.retry_jobs, _to(JobState.PENDING)),
    ActionCase(
        actions.POSTPONE_JOB,
        lambda job_id, **requester: jobs.postpone_jobs(job_id, delay=timedelta(hours=3), **requester),
        _to(JobState.SCHEDULED),
    ),
    ActionCase(
        actions.SET_JOB_PRIORITY, lambda job_id, **requester: jobs.set_job_priorities(job_id, 77, **requester), _stay
    ),
    ActionCase(actions.MOVE_JOB, lambda job_id, **requester: jobs.move_jobs(job_id, OTHER_QUEUE, **requester), _stay),
    ActionCase(actions.RELEASE_JOB, jobs.release_jobs, _to(JobState.PENDING)),
    ActionCase(
        actions.EDIT_JOB,
        lambda job_id, **requester: jobs.edit_job(job_id, {"left": 5, "right": 6}, **requester),
        _stay,
    ),
    ActionCase(actions.CLONE_JOB, _clone, _stay),
    ActionCase(actions.REDRIVE_JOB, jobs.redrive_jobs, _to(JobState.PENDING)),
    ActionCase(actions.DISCARD_JOB, jobs.discard_jobs, _to(JobState.CANCELLED)),
]


def make_job(state: JobState) -> int:
    """Create a ``tests.add`` job in this state and a second queue to move it to. Return the job's ID."""
    QueueFactory(name=OTHER_QUEUE)
    if state.is_finished:
        return int(ArchivedJobFactory(state=state, job_type__name="tests.add", arguments={"left": 1}).pk)
    traits = {JobState.RUNNING: {"running": True}, JobState.SCHEDULED: {"scheduled": True}}.get(state, {"state": state})
    if state is JobState.PARKED:
        traits |= {"parked_reason": 4, "parked_on": -1}
    job = JobFactory(**traits, job_type__name="tests.add", payload__arguments={"left": 1})
    return int(job.pk)


def state_of(job_id: int) -> JobState:
    """Return the state of a live or archived job.

    Raises:
        AssertionError: The job is in both tables or in neither.
    """
    found = [
        *Job.objects.filter(pk=job_id).values_list("state", flat=True),
        *ArchivedJob.objects.filter(pk=job_id).values_list("state", flat=True),
    ]
    assert len(found) == 1, f"job {job_id} exists {len(found)} times"
    return JobState(found[0])
