"""Test Promoter, which makes due scheduled jobs pending in all queues."""

from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.waiting_jobs import Promoter
from django_pgbroker.store.waiting_jobs import find_due_queues


def test_only_due_jobs_are_promoted_in_every_queue(gateway, rows):
    first, second = rows.queue("first"), rows.queue("second")
    due = [rows.job(queue, JobState.SCHEDULED, due_in=-1) for queue in (first, second)]
    later = rows.job(first, JobState.SCHEDULED, due_in=3600)

    tick_result = Promoter().tick(gateway, batch=10)

    assert tick_result.moved == 2
    assert tick_result.woken_queues == {"first", "second"}
    assert {rows.state_of(job) for job in due} == {JobState.PENDING}
    assert rows.state_of(later) is JobState.SCHEDULED


def test_a_queue_with_nothing_due_is_not_woken(gateway, rows):
    rows.job(rows.queue("idle"), JobState.SCHEDULED, due_in=3600)
    rows.job(rows.queue("busy"))
    assert find_due_queues(gateway) == []
    tick_result = Promoter().tick(gateway, batch=10)
    assert (tick_result.moved, tick_result.has_more, tick_result.woken_queues) == (0, False, frozenset())


def test_large_queue_does_not_starve_other_queues(gateway, rows):
    full, small = rows.queue("full"), rows.queue("small")
    for _ in range(20):
        rows.job(full, JobState.SCHEDULED, due_in=-100)
    job = rows.job(small, JobState.SCHEDULED, due_in=-1)

    tick_result = Promoter().tick(gateway, batch=10)

    assert tick_result.has_more
    assert tick_result.moved <= 10
    assert rows.state_of(job) is JobState.PENDING
