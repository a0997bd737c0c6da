"""Results that retention deleted before a dependent job read them.

In rq and Oban, the waiting job failed because of the missing parent, or its workflow never finished. Here, retention
drops partitions even if jobs wait for them, and a silently shortened list of results would make a handler compute with
partial data.
"""

import pytest

from django_pgbroker.domain.errors import ResultNotStored
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependencies import Dependency
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.maintenance.workflows import GroupAggregator
from django_pgbroker.models import ArchivedJob
from django_pgbroker.operations.actions.jobs import redrive_jobs
from django_pgbroker.operations.workflows.canvas import chain, group
from tests.messages import Mentions

pytestmark = pytest.mark.django_db


@pytest.fixture
def answer(declare):
    @declare()
    def answer(number):
        return number

    return answer


@pytest.fixture
def collect(declare):
    @declare(max_attempts=1, queue="later")
    def collect(ctx):
        return ctx.results

    return collect


def prune(rows, *job_ids):
    """Delete these archived jobs, as retention would."""
    rows.run("delete from pgbroker.archived_job where id = any (%s)", list(job_ids))


def error_of(job):
    archived = ArchivedJob.objects.get(pk=job.id)
    return f"{archived.error_class}: {archived.error_message}"


def test_reading_the_result_of_a_pruned_parent_raises_with_its_id(answer, collect, rows, run_until_empty):
    first, second = answer.enqueue(1), answer.enqueue(2)
    waiting = collect.using(depends_on=[first, second]).enqueue()
    unread = answer.using(depends_on=[first], queue="later").enqueue(3)
    run_until_empty()
    prune(rows, first.id)

    run_until_empty("later")

    assert waiting.status() is JobState.DEAD
    assert error_of(waiting) == Mentions("ResultNotStored", first.id)
    assert unread.result() == 3


@pytest.mark.parametrize(
    "make",
    [
        lambda answer: group(answer.s(1), answer.s(2)),
        lambda answer: group(group(answer.s(1), answer.s(2)), answer.s(3)),
        lambda answer: group(chain(answer.s(1), answer.s(2)), answer.s(3)),
        lambda answer: group(answer.s(1), answer.s(2), answer.s(3), completion="any"),
    ],
)
def test_reading_the_results_of_a_group_with_pruned_members_raises(answer, collect, rows, run_until_empty, make):
    handle = make(answer).enqueue()
    waiting = collect.using(depends_on=[handle]).enqueue()
    run_until_empty()
    assert handle.status() is GroupState.COMPLETED
    assert handle.results()
    prune(rows, *ArchivedJob.objects.order_by("pk").values_list("pk", flat=True)[:2])

    run_until_empty("later")

    assert waiting.status() is JobState.DEAD
    assert error_of(waiting) == Mentions("ResultNotStored")
    with pytest.raises(ResultNotStored, match="RETENTION_DAYS"):
        handle.results()


def test_results_that_are_missing_for_other_reasons_are_omitted(declare, answer, collect, gateway, run_until_empty):
    broken = [True]

    @declare(max_attempts=1)
    def fail():
        if broken:
            raise ValueError("broken")

    dead, redriven, empty = fail.enqueue(), fail.enqueue(), group(chain(answer.s(1), group())).enqueue()
    edges = [Dependency(each, on_failure="release") for each in (dead, redriven)]
    waiting = collect.using(depends_on=[*edges, answer.enqueue(7), empty]).enqueue()
    run_until_empty()
    for _ in range(3):
        with gateway.transaction():
            GroupAggregator().tick(gateway, 100)
    assert waiting.status() is JobState.PENDING
    broken.clear()
    redrive_jobs([redriven.id], actor="ada")

    run_until_empty("later")

    assert waiting.result() == [7]
