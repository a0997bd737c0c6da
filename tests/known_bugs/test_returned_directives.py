"""Handlers that return a directive instead of raising it, or return work that has not run.

In Celery and Taskiq, an attempt counted as a success although the task had asked for a retry, or although a handler
under a synchronous decorator had returned a coroutine. ``completed`` must mean that the work was done.
"""

import asyncio

import pytest

from django_pgbroker import Cancel, Discard, Retry, Snooze
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.django_db

HOUR = 3600


class Later:
    """An awaitable that is not a coroutine."""

    def __await__(self):
        yield


@pytest.fixture(params=["thread", "event loop", "atomic"])
def returning(request, declare):
    """Return a function that declares a handler which returns the given value."""

    def returning(value):
        if request.param == "event loop":

            @declare(max_attempts=2)
            async def give_back():
                return value

        else:

            @declare(max_attempts=2, atomic=request.param == "atomic")
            def give_back():
                return value

        return give_back

    return returning


@pytest.mark.parametrize(
    ("directive", "state"), [(Discard("no such order"), JobState.DEAD), (Cancel("not wanted"), JobState.CANCELLED)]
)
def test_returned_discard_or_cancel_acts_like_a_raised_one(returning, run_until_empty, directive, state):
    handle = returning(directive).enqueue()

    run_until_empty()

    assert handle.status() is state
    assert ArchivedJob.objects.get(pk=handle.id).reason == str(directive)


@pytest.mark.parametrize(("directive", "attempt"), [(Snooze(HOUR), 0), (Retry(HOUR), 1)])
def test_returned_snooze_or_retry_reschedules_the_job(returning, start, directive, attempt):
    handle = returning(directive).enqueue()

    worker = start()
    wait_until(lambda: handle.status() is JobState.SCHEDULED, "the job is put off")
    worker.drain()

    assert Job.objects.get(pk=handle.id).attempt == attempt
    assert Execution.objects.get(job_id=handle.id).outcome != Outcome.COMPLETED


@pytest.mark.parametrize("make", [Later, lambda: map(print, [1]), lambda: filter(print, [1]), asyncio.Future])
def test_returning_an_awaitable_or_lazy_iterator_fails_the_job(declare, run_until_empty, make):
    returned = []

    @declare(max_attempts=1)
    def forget_to_run():
        loop = asyncio.new_event_loop()
        asyncio.set_event_loop(loop)
        try:
            returned.append(make())
            return returned[0]
        finally:
            loop.close()

    handle = forget_to_run.enqueue()
    run_until_empty()

    assert handle.status() is JobState.DEAD
    assert type(returned[0]).__name__ in ArchivedJob.objects.get(pk=handle.id).error_message
