"""A schedule doesn't cancel a call that the application has merged into one of its runs."""

from contextlib import suppress
from datetime import timedelta

import pytest
from django.db import transaction

from django_pgbroker import Debounce, DuplicateJob, JobState, Unique, enqueue_many, run_schedule_now
from django_pgbroker.models import ArchivedJob, Job
from tests.enqueue_options.jobs import arguments_of, move_to
from tests.maintenance.waiting import wait_until
from tests.operations.threads import in_thread

MERGES = {
    "debounce": {"debounce": Debounce(5, key="{k}")},
    "debounce with max_wait": {"debounce": Debounce(1, max_wait=1, key="{k}")},
    "replace": {"unique": Unique("{k}", on_conflict="replace")},
    "ignore": {"unique": Unique("{k}")},
}

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")


@pytest.fixture
def fire(schedules):
    """Advance the clock by a minute, and run the scheduler."""
    schedules.set_clock(schedules.now.replace(second=30, microsecond=0))

    def fire():
        schedules.set_clock(schedules.now + timedelta(minutes=1))
        tick = schedules.tick()
        assert not tick.failed
        return tick.made

    return fire


@pytest.fixture
def add(schedules, fire):
    def add(overlap="cancel_previous", **options):
        schedules.add(job="tests.sync", cron="* * * * *", overlap=overlap, arguments={"v": "scheduled"}, **options)
        assert fire() == 1
        return Job.objects.get()

    return add


@pytest.mark.parametrize("overlap", ["allow", "skip", "queue_behind", "cancel_previous"])
@pytest.mark.parametrize("merge", MERGES)
def test_a_merged_call_is_kept(make, add, fire, *, merge, overlap):
    sync = make(**MERGES[merge])
    run = add(overlap)
    change = sync.enqueue(v="change")
    assert change.id == run.id

    fire(), fire()

    assert Job.objects.filter(id=run.id).exists()
    assert arguments_of(change) == {"v": "scheduled" if merge == "ignore" else "change"}


@pytest.mark.parametrize("merge", MERGES)
def test_a_call_merged_from_a_batch_survives_a_manual_run(make, add, merge):
    sync = make(**MERGES[merge]).using(tenant="acme")
    run = add(tenant="acme")
    enqueue_many([sync.s(v="change"), sync.s(k=2)])

    with suppress(DuplicateJob):
        run_schedule_now("s", actor="ada")

    assert Job.objects.filter(id=run.id).exists()


@pytest.mark.parametrize("merge", MERGES)
def test_a_merged_run_is_not_cancelled_once_it_has_started(make, add, fire, gateway, merge):
    sync = make(**MERGES[merge])
    run = add()
    move_to(gateway, sync.enqueue(v="change"), "running")

    fire()

    assert Job.objects.get(id=run.id).cancel_requested_at is None
    assert {*Job.objects.exclude(id=run.id).values_list("state", flat=True)} <= {JobState.BLOCKED}


@pytest.mark.parametrize("merge", MERGES)
def test_a_run_without_a_merged_call_is_cancelled(make, add, fire, merge):
    sync = make(**MERGES[merge])
    run = add()
    sync.enqueue(k=2)
    with transaction.atomic():
        sync.enqueue(v="rolled back")
        transaction.set_rollback(True)

    assert fire() == 1
    assert ArchivedJob.objects.get(id=run.id).state == JobState.CANCELLED


def test_an_ignored_duplicate_does_not_protect_a_running_job(make, add, fire, gateway):
    sync = make(**MERGES["ignore"])
    move_to(gateway, run := add(), "running")
    assert sync.enqueue().id == run.id

    assert fire() == 1
    assert Job.objects.get(id=run.id).cancel_requested_at


@pytest.mark.parametrize("merge", ["replace", "ignore"])
def test_a_manual_run_waits_for_a_merge_that_is_not_committed(make, add, rows, merge):
    sync = make(**MERGES[merge])
    run = add()

    def run_now():
        with pytest.raises(DuplicateJob):
            run_schedule_now("s", actor="ada")

    with in_thread(run_now) as (thread, _), transaction.atomic():
        sync.enqueue(v="change")
        thread.start()
        wait_until(rows.has_lock_waiter, "the manual run waits")

    assert Job.objects.get().id == run.id
