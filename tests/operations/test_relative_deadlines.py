"""A dependency's relative deadline starts when the job's other dependencies are met."""

from datetime import timedelta

import pytest
from django.db import transaction

from django_pgbroker import (
    Dependency,
    JobState,
    cancel_job,
    chord,
    redrive_jobs,
    release_jobs,
    send_signal,
)
from django_pgbroker.maintenance.workflows import DeadlineStarter
from django_pgbroker.models import JobDependency
from django_pgbroker.operations.workflows.signal_overview import list_awaited_signals
from django_pgbroker.testing import freeze_clock, run_jobs
from tests.admin.pages import detail_url, list_url
from tests.management.commands import run
from tests.operations.dependency_helpers import edges_of, finish
from tests.worker.handlers import declare

__all__ = ["declare"]

pytestmark = pytest.mark.django_db

DAY = timedelta(days=1)


def signal(name="approved", deadline=2 * DAY):
    return {"kind": "signal", "name": name, "deadline": deadline}


@pytest.fixture
def broken():
    """The pages that fail."""
    return set()


@pytest.fixture
def work(declare, broken):
    @declare(max_attempts=1)
    def work(page=None):
        if page in broken:
            raise ValueError(page)

    return work


@pytest.fixture
def wait(db):
    """Return a function that lets time pass, and then runs the due jobs."""
    with freeze_clock() as clock:

        def wait(**duration):
            clock.advance(**duration or {"seconds": 0})
            run_jobs(raise_errors=False)

        yield wait


def assert_waits_for_two_days(handle, wait):
    wait(days=2, seconds=-1)
    assert handle.status() is JobState.BLOCKED
    wait(seconds=1)
    assert handle.status() is JobState.CANCELLED


def test_reviewer_gets_two_days_after_slow_pages(work, wait):
    publish = chord([work.s(1), work.using(delay=3 * DAY).s(2)], work.using(depends_on=signal()).s()).enqueue()
    wait()
    wait(days=3)
    assert_waits_for_two_days(publish, wait)


def test_deadline_starts_with_the_enqueue_if_nothing_else_is_unmet(work, wait):
    done = work.enqueue()
    wait()
    assert_waits_for_two_days(work.using(depends_on=[done, signal()]).enqueue(), wait)


def test_a_datetime_stays_absolute(work, wait):
    page = work.using(delay=3 * DAY).enqueue()
    at = edges_of(work.using(depends_on=signal("other")).enqueue())[0].deadline_at
    assert_waits_for_two_days(work.using(depends_on=[page, signal(deadline=at)]).enqueue(), wait)


@pytest.mark.parametrize("page_deadline", [None, 4 * DAY])
def test_two_signals_start_together_after_the_jobs(work, wait, page_deadline):
    page = Dependency(work.using(delay=3 * DAY).enqueue(), deadline=page_deadline)
    publish = work.using(depends_on=[page, signal("legal"), signal("editor")]).enqueue()
    wait(days=3)
    send_signal("legal")
    assert_waits_for_two_days(publish, wait)


def test_jobs_and_deferred_references_with_deadlines_do_not_wait_for_each_other_or_a_signal(work, wait):
    first = work.using(delay=DAY).enqueue()
    slow = Dependency(work.using(delay=9 * DAY).enqueue(), deadline=5 * DAY)
    missing = Dependency({"kind": "job", "key": "later"}, deferred=True, deadline=2 * DAY)
    publish = work.using(depends_on=[first, slow, missing, signal(deadline=DAY)]).enqueue()
    wait(days=1)
    assert_waits_for_two_days(publish, wait)


def test_released_dependency_counts_as_met(work, wait):
    slow = Dependency(work.using(delay=9 * DAY).enqueue(), on_failure="release", deadline=3 * DAY)
    publish = work.using(depends_on=[slow, signal()]).enqueue()
    wait(days=3)
    assert_waits_for_two_days(publish, wait)


@pytest.mark.parametrize("on_failure", ["cancel", "hold"])
@pytest.mark.parametrize("is_approved", [False, True])
def test_dead_page_is_redriven_three_days_later(work, wait, broken, on_failure, is_approved):
    broken.add(2)
    publish = chord([work.s(1), work.s(2)], work.using(depends_on=signal()).s(), on_failure=on_failure).enqueue()
    wait()
    assert bool(list_awaited_signals().signals) is (on_failure == "hold")
    wait(days=3)
    if is_approved:
        send_signal("approved")

    broken.clear()
    redrive_jobs([publish.id - 1], actor="ada")
    wait()

    if is_approved:
        assert publish.status() is JobState.COMPLETED
    else:
        assert_waits_for_two_days(publish, wait)


def test_redrive_after_a_missed_deadline_starts_it_again(work, wait):
    publish = work.using(depends_on=signal()).enqueue()
    assert_waits_for_two_days(publish, wait)
    redrive_jobs([publish.id], actor="ada")
    wait()
    assert_waits_for_two_days(publish, wait)


def test_redrive_before_the_deadline_starts_it_again_too(work, wait):
    publish = work.using(depends_on=signal()).enqueue()
    wait(days=1)
    cancel_job(publish.id, actor="ada")
    redrive_jobs([publish.id], actor="ada")
    wait()
    assert_waits_for_two_days(publish, wait)


def test_job_that_an_operator_cancelled_stays_cancelled(work, wait, broken):
    broken.add(1)
    page = work.using(delay=DAY).enqueue(1)
    depends_on = [work.using(delay=9 * DAY).enqueue(), Dependency(page, deadline=DAY)]
    publish = work.using(depends_on=depends_on).enqueue()
    cancel_job(publish.id, actor="ada")
    wait(days=1)
    broken.clear()
    redrive_jobs([page.id], actor="ada")
    wait()
    assert (page.status(), publish.status()) == (JobState.COMPLETED, JobState.CANCELLED)


@pytest.mark.parametrize("action", [lambda _: send_signal("approved"), lambda ids: release_jobs(ids, actor="ada")])
def test_early_signal_or_release_needs_no_deadline(work, wait, action):
    publish = work.using(depends_on=[work.using(delay=3 * DAY).enqueue(), signal()]).enqueue()
    action([publish.id])
    wait(days=3)
    assert publish.status() is JobState.COMPLETED


def test_unstarted_deadline_is_shown(work, admin_client):
    publish = work.using(depends_on=[work.enqueue(), signal()]).enqueue()
    pages = [admin_client.get(url).content.decode() for url in (detail_url("job", publish.id), list_url("signal"))]
    outputs = [run("pgbroker_jobs", "show", str(publish.id)).out, run("pgbroker_signals", "list").out]
    assert all("2 d, not started" in text for text in pages + outputs)


@pytest.mark.django_db(transaction=True)
def test_scan_continues_after_deadlines_that_cannot_start(work, gateway):
    first, second = work.enqueue(), work.enqueue()
    waiting = [work.using(depends_on=[parent, signal()]).enqueue() for parent in (first, first, second)]
    finish(second)
    task = DeadlineStarter()
    assert [task.tick(gateway, 2).moved for _ in range(3)] == [0, 1, 0]
    assert [edges_of(each)[1].deadline_at is not None for each in waiting] == [False, False, True]


@pytest.mark.django_db(transaction=True)
def test_edge_of_a_job_that_is_being_redriven_is_not_closed(work, gateway):
    publish = work.using(depends_on=signal()).enqueue()
    cancel_job(publish.id, actor="ada")
    JobDependency.objects.update(deadline_at=None)
    with transaction.atomic():
        redrive_jobs([publish.id], actor="ada")
        with gateway.transaction():
            assert DeadlineStarter().tick(gateway, 10).moved == 0
    with gateway.transaction():
        assert DeadlineStarter().tick(gateway, 10).moved == 1
    [edge] = edges_of(publish)
    assert (edge.deadline_at is not None, edge.failed_at) == (True, None)
