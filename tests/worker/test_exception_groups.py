"""The errors inside an exception group count as if one of them had been raised alone."""

import asyncio

import pytest

from django_pgbroker import ByError, Cancel, Constant, Discard, JobState, Retry, Snooze
from django_pgbroker.domain.states import Outcome
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.models import Execution, Job
from django_pgbroker.testing import run_jobs

DEAD, CANCELLED, WAITING = JobState.DEAD, JobState.CANCELLED, JobState.SCHEDULED


def throttled(seconds):
    error = ConnectionError("slow down")
    error.retry_after = seconds
    return error


def caused(error, *causes):
    error.__cause__ = ExceptionGroup("causes", causes)
    return error


@pytest.fixture
def run(declare, db):
    """Run a job that raises these errors in nested task groups. Return its state, its execution and its delay."""

    def run(errors, **options):
        async def fail(error):
            raise error

        async def fail_all():
            async with asyncio.TaskGroup() as group:
                for error in errors:
                    group.create_task(fail(error))

        @declare(**{"retry": Constant(100, jitter=0), **options})
        async def work():
            async with asyncio.TaskGroup() as group:
                group.create_task(fail_all())

        handle = work.enqueue()
        run_jobs(raise_errors=False)
        execution, job = Execution.objects.get(), Job.objects.first()
        return handle.status(), execution, job and (job.available_at - execution.finished_at).total_seconds()

    return run


@pytest.mark.parametrize(
    ("errors", "options", "state", "outcome", "delay"),
    [
        ([ConnectionError()], {"retry_on": OSError}, WAITING, "failed", 100),
        ([ConnectionError(), KeyError()], {"retry_on": OSError}, DEAD, "failed", None),
        ([ConnectionError(), KeyError()], {"no_retry_on": KeyError}, DEAD, "failed", None),
        ([KeyError()], {"retry_on": ExceptionGroup}, WAITING, "failed", 100),
        ([Snooze(5), Snooze(50)], {"retry_on": Exception}, WAITING, "snoozed", 50),
        ([Snooze(5), KeyError()], {}, WAITING, "failed", 100),
        ([KeyError(), Cancel()], {}, CANCELLED, "cancelled", None),
        ([Cancel(), Discard()], {}, DEAD, "failed", None),
        ([KeyError(), Retry(after=7)], {}, WAITING, "failed", 7),
        ([throttled(200), throttled(900)], {}, WAITING, "failed", 900),
        ([KeyError()], {"retry": ByError({KeyError: Constant(40, jitter=0)})}, WAITING, "failed", 40),
        ([caused(Retry(), KeyError())], {"retry": ByError({KeyError: Constant(40, jitter=0)})}, WAITING, "failed", 40),
        ([caused(ValueError(), KeyError(), throttled(900))], {}, WAITING, "failed", 900),
        ([Retry(), Snooze(5)], {"at_most_once": True}, WAITING, "failed", 100),
        ([Retry(), KeyError()], {"at_most_once": True}, DEAD, "failed", None),
        ([JobStopped(Stop(StopKind.TIMED_OUT, "timeout exceeded"))], {}, WAITING, "timed_out", 100),
    ],
)
def test_outcome(run, *, errors, options, state, outcome, delay):
    actual, execution, seconds = run(errors, **options)

    assert (actual, Outcome(execution.outcome).label) == (state, outcome)
    assert seconds is None if delay is None else delay <= seconds <= 1.1 * delay


def test_the_deciding_error_is_recorded_with_the_whole_traceback(run):
    _, execution, _ = run([OSError("first"), KeyError("second")], no_retry_on=KeyError)

    assert (execution.error_class, execution.error_message) == ("builtins.KeyError", "'second'")
    assert "OSError: first" in execution.traceback
