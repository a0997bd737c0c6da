"""Merging a duplicate into an existing job applies the newer call's options, or warns that they had no effect."""

import contextvars
from datetime import timedelta

import pytest
from django.db import transaction
from django.forms import model_to_dict

from django_pgbroker import (
    Constant,
    Debounce,
    DuplicateJob,
    IdempotencyKeyReused,
    InvalidOption,
    JobState,
    QueueFull,
    Unique,
    enqueue_many,
    jobs_for,
)
from django_pgbroker.models import Job, JobPayload
from django_pgbroker.store.limits.deduplication import PrunePosition, prune_keys
from django_pgbroker.testing import freeze_clock, run_jobs
from tests.enqueue_options.jobs import arguments_of, move_to
from tests.maintenance.waiting import wait_until
from tests.operations.threads import in_thread

REPLACE = {"unique": Unique("{k}", on_conflict="replace")}
DEBOUNCE = {"debounce": Debounce(5, max_wait=20, key="{k}")}
IGNORE = {"unique": Unique("{k}")}
OPTIONS = {
    "queue": "new", "priority": 9, "delay": 100, "expires": 500, "deadline": 900, "timeout": 7, "max_attempts": 9,
    "retry": Constant(4), "correlation_id": "newer",
}  # fmt: skip

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")


@pytest.fixture
def clock(broker_database):
    with freeze_clock() as frozen:
        yield frozen


@pytest.fixture(params=["one at a time", "in one call"])
def send(request):
    """Enqueue signatures and return their handles."""
    return enqueue_many if request.param == "in one call" else lambda calls: [each.enqueue() for each in calls]


def read_row(handle):
    row = model_to_dict(Job.objects.get(id=handle.id)) | model_to_dict(JobPayload.objects.get(pk=handle.id))
    return {
        name: value for name, value in row.items() if name not in ("id", "job", "arguments", "state", "transaction_id")
    }


@pytest.mark.parametrize("declared", [REPLACE, DEBOUNCE], ids=["replace", "debounce"])
@pytest.mark.parametrize(("older", "newer"), [({}, OPTIONS), (OPTIONS, {"correlation_id": "other"})])
def test_replaced_job_has_options_of_newer_call(make, clock, send, *, declared, older, newer):
    sync = make(**declared)

    first, second, alone = send(
        [sync.using(**older, tags="a").s(v=1), sync.using(**newer, tags="b").s(v=2), sync.using(**newer).s(k=2)]
    )

    assert (second, read_row(first), arguments_of(first)) == (first, read_row(alone), {"v": 2})
    assert [[each.id for each in jobs_for(tag)] for tag in "ab"] == [[first.id]] * 2


@pytest.mark.parametrize("declared", [REPLACE, DEBOUNCE, IGNORE], ids=["replace", "debounce", "ignore"])
@pytest.mark.parametrize("option", ["expires", "deadline"])
def test_a_job_does_not_expire_before_its_duplicate_would(make, clock, send, declared, option):
    sync = make(**declared)
    first, second = send([sync.using(**{option: 60}).s(v=1), sync.s(v=2)])

    clock.advance(120)
    run_jobs()

    assert (second, second.result()) == (first, 1 if declared is IGNORE else 2)


def test_an_ignored_duplicate_only_extends_an_expiry(make, clock):
    sync = make(**IGNORE)
    start = clock.now()
    for seconds in (60, 90, 30):
        sync.using(expires=start + timedelta(seconds=seconds)).enqueue()

    assert Job.objects.get().expires_at == start + timedelta(seconds=90)


def test_a_call_that_has_already_expired_does_not_replace_a_job(make, clock):
    sync = make(**REPLACE)
    first = sync.enqueue(v=1)
    late = sync.using(expires=clock.now() - timedelta(seconds=1)).enqueue(v=2)

    assert sync.enqueue(v=3) == first
    run_jobs()
    assert (first.result(), late.status()) == (3, JobState.EXPIRED)


@pytest.mark.parametrize("option", ["expires", "deadline"])
def test_a_debounced_job_that_could_never_run_is_refused(make, option):
    index = make(debounce=Debounce(1))
    with pytest.raises(InvalidOption, match=option):
        index.using(**{option: 0.5}).enqueue()
    assert index.using(**{option: 2}).enqueue()


def test_max_wait_does_not_shorten_a_delay(make, clock):
    index = make(**DEBOUNCE)
    index.enqueue()
    clock.advance(19)
    index.using(delay=3).enqueue()
    assert Job.objects.get().available_at >= clock.now() + timedelta(seconds=3)


def test_a_job_is_not_moved_into_a_full_queue(make, settings):
    settings.PGBROKER = {**settings.PGBROKER, "QUEUES": {"default": {}, "small": {"max_pending": 1}}}
    sync = make(**REPLACE)
    first, _ = sync.enqueue(k=1, v=1), sync.using(queue="small").enqueue(k=2)

    with pytest.raises(QueueFull):
        sync.using(queue="small").enqueue(k=1, v=2)

    assert arguments_of(first) == {"k": 1, "v": 1}
    assert sync.using(queue="small").enqueue(k=2, v=2).is_duplicate


@pytest.mark.parametrize("name", ["queue", "priority", "delay", "timeout", "max_attempts", "retry", "created_by"])
def test_an_ignored_duplicate_warns_about_options_that_differ(make, clock, send, name):
    sync = make(**IGNORE)
    other = sync.using(**{name: OPTIONS.get(name, "ada")})

    with pytest.warns(RuntimeWarning, match="start" if name == "delay" else name):
        assert len({*send([sync.s(k=1), other.s(k=1)])}) == 1

    first = other.enqueue(k=2)
    clock.advance(30)
    assert other.enqueue(k=2) == first, "repeating a call is no reason for a warning"


@pytest.mark.parametrize("unique", [True, Unique(period=600), Unique(on_conflict="raise"), REPLACE["unique"]])
def test_cancelled_running_job_frees_its_key_and_blocks_its_successor(make, gateway, unique):
    sync = make(unique=unique)
    move_to(gateway, first := sync.enqueue(), "running")

    with transaction.atomic():
        first.cancel()
        second = sync.enqueue()

    assert (second.is_duplicate, second.status()) == (False, JobState.BLOCKED)
    job = Job.objects.get(id=second.id)
    assert job.available_at == job.created_at


@pytest.mark.parametrize("unique", [True, Unique("{k}", period=600), Unique(on_conflict="raise")])
@pytest.mark.parametrize("end", ["cancelled", "expired"])
@pytest.mark.parametrize("is_pruned", [False, True])
def test_no_job_starts_beside_a_cancelled_one_whose_next_job_is_gone(make, gateway, send, *, unique, end, is_pruned):
    sync = make(unique=unique)
    move_to(gateway, first := sync.enqueue(), "running")
    first.cancel()
    move_to(gateway, sync.enqueue(), end)
    if is_pruned:
        prune_keys(gateway, PrunePosition(), 10)

    third, other = send([sync.s(), sync.s(k=2)])

    assert (third.is_duplicate, third.status(), other.status()) == (False, JobState.BLOCKED, JobState.PENDING)


def test_a_job_holds_its_key_again_if_its_next_run_is_cancelled(declare, broker_database):
    @declare(unique=True)
    def poll():
        poll.using(delay=60).enqueue().cancel()
        seen.append(contextvars.Context().run(poll.enqueue))

    seen, first = [], poll.enqueue()
    run_jobs()

    assert seen == [first]
    assert poll.enqueue().status() is JobState.PENDING


@pytest.mark.parametrize("declared", [REPLACE, IGNORE], ids=["replace", "ignore"])
@pytest.mark.parametrize("end", ["cancel", "expiry"])
def test_a_call_waits_for_the_running_job_if_its_next_job_ends_meanwhile(make, gateway, rows, *, declared, end):
    sync = make(**declared)
    move_to(gateway, first := sync.enqueue(), "running")
    first.cancel()
    second = sync.using(expires=3600).enqueue()

    with in_thread(lambda: sync.enqueue(v=3)) as (thread, results), transaction.atomic():
        if end == "cancel":
            second.cancel()
        else:
            Job.objects.filter(id=second.id).update(expires_at="2000-01-01T00:00Z")
        thread.start()
        wait_until(rows.has_lock_waiter, "the call waits for the next job's row")

    assert (results[0].is_duplicate, results[0].status()) == (False, JobState.BLOCKED)


@pytest.mark.parametrize("state", ["running", "completed"])
def test_the_period_goes_on_if_the_next_job_is_cancelled(make, clock, gateway, state):
    sync = make(unique=Unique("{k}", period=600, on_conflict="replace"))
    move_to(gateway, sync.enqueue(v=1), state)
    clock.advance(10)
    sync.enqueue(v=2).cancel()
    clock.advance(10)

    job = Job.objects.get(id=sync.enqueue(v=3).id)

    assert job.available_at - job.created_at == timedelta(seconds=580)


def test_calls_at_once_store_one_next_job_after_the_first_was_cancelled(make, gateway, rows):
    sync = make(**IGNORE)
    move_to(gateway, first := sync.enqueue(), "running")
    first.cancel()
    sync.enqueue().cancel()

    with in_thread(sync.enqueue) as (thread, results), transaction.atomic():
        third = sync.enqueue()
        thread.start()
        wait_until(rows.has_lock_waiter, "the second call waits for the key")

    assert (results, third.status()) == ([third], JobState.BLOCKED)


@pytest.mark.parametrize("declared", [REPLACE, IGNORE], ids=["replace", "ignore"])
@pytest.mark.parametrize(("seconds", "deadline", "is_served"), [(30, 60, True), (30, None, False), (61, 60, False)])
def test_a_running_job_does_not_absorb_a_call_that_allows_more_time(
    make, clock, gateway, *, declared, seconds, deadline, is_served
):
    sync = make(**declared)
    move_to(gateway, sync.using(deadline=60).enqueue(), "running")
    clock.advance(seconds)

    second = sync.using(deadline=deadline).enqueue()

    assert second.status() is (JobState.RUNNING if is_served else JobState.BLOCKED)


def test_the_replacement_of_a_running_job_runs_once_after_it(declare, start, gate):
    ran = []

    @declare(**REPLACE)
    def sync(k, v):
        gate.wait()
        ran.append(v)

    first = sync.enqueue(1, "first")
    start()
    gate.wait_until_arrived()

    assert sync.enqueue(1, "first") == first
    [second] = {sync.enqueue(1, value) for value in ("second", "third")}
    assert second.status() is JobState.BLOCKED
    gate.open()
    second.wait(60)
    assert ran == ["first", "third"]


@pytest.mark.parametrize("period", [0, 600])
def test_a_second_replacement_waits_for_the_running_job_if_the_first_was_cancelled(make, gateway, period):
    sync = make(unique=Unique("{k}", period=period, on_conflict="replace"))
    move_to(gateway, sync.enqueue(v=1), "running")
    sync.enqueue(v=2).cancel()

    assert sync.enqueue(v=3).status() is JobState.BLOCKED


def test_a_replacement_is_stored_although_the_running_job_is_deleted_meanwhile(make, gateway, rows):
    sync = make(**REPLACE)
    move_to(gateway, first := sync.enqueue(v=1), "running")

    with in_thread(lambda: sync.enqueue(v=2)) as (thread, results), transaction.atomic():
        Job.objects.filter(id=first.id)._raw_delete("default")
        thread.start()
        wait_until(rows.has_lock_waiter, "the producer waits for the acknowledgement")

    assert results[0].status() is JobState.PENDING


def test_a_duplicate_does_not_resolve_to_a_job_that_expires_meanwhile(make, gateway, rows):
    sync = make(**IGNORE)
    first = sync.using(expires=3600).enqueue()

    with in_thread(sync.enqueue) as (thread, results), gateway.transaction():
        gateway.connection.execute("update pgbroker.job set expires_at = '2000-01-01'")
        gateway.fetch("expire_jobs", {"batch": 10})
        thread.start()
        wait_until(rows.has_lock_waiter, "the producer waits for the maintenance task")

    assert (first.status(), results[0].status()) == (JobState.EXPIRED, JobState.PENDING)


def test_new_arguments_within_period_run_when_period_ends(make, clock):
    sync = make(unique=Unique("{k}", period=60, on_conflict="replace"))
    starts = {}
    for second in range(0, 150, 10):
        if second in (0, 10, 20, 70):
            sync.enqueue(v=second)
        starts |= {run.id: second for run in run_jobs()}
        clock.advance(10)

    assert starts == {1: 0, 2: 60, 3: 120}


@pytest.mark.parametrize("options", [{}, {"atomic": True}, {"keep": "failures"}, {"unique": Unique(period=1)}])
def test_a_unique_job_can_enqueue_its_own_next_run(declare, clock, options):
    @declare(**{"unique": True, **options})
    def poll():
        assert len({poll.using(delay=1).enqueue() for _ in range(2)}) == 1

    poll.enqueue()
    for _ in range(3):
        assert len(run_jobs()) == 1
        clock.advance(1)


@pytest.mark.slow
@pytest.mark.parametrize("atomic", [False, True])
def test_a_worker_runs_each_next_run_of_a_unique_job(declare, broker_database, start, atomic):
    runs = []

    @declare(unique=Unique("same"), atomic=atomic)
    def poll(number):
        runs.append(number)
        if number < 3:
            poll.using(delay=0.01).enqueue(number + 1)

    poll.enqueue(1)
    start()

    wait_until(lambda: not Job.objects.exists(), "the last run has finished")
    assert runs == [1, 2, 3]


def test_a_unique_job_that_enqueues_itself_without_a_delay_does_not_loop(declare, broker_database):
    @declare(unique=True)
    def save():
        with pytest.warns(RuntimeWarning, match="delay"):
            save.enqueue()

    save.enqueue()
    assert len(run_jobs()) == 1


def test_a_replaced_next_job_still_waits_for_the_running_job(make, gateway, send):
    sync = make(**REPLACE)
    move_to(gateway, sync.enqueue(v=1), "running")

    second, third = send([sync.s(v=2), sync.s(v=3)])

    assert (second, third.status()) == (third, JobState.BLOCKED)


def test_a_creator_that_looks_like_a_job_is_plain_text(make, send):
    sync = make(**IGNORE)
    first = sync.enqueue()
    other = sync.using(created_by=f"job {first.id}")

    with pytest.warns(RuntimeWarning, match="created_by"):
        assert send([other.s()]) == [first]
    with pytest.warns(RuntimeWarning):
        assert send([other.using(delay=60).s()]) == [first]


def test_the_default_creator_in_a_handler_causes_no_warning(make, declare):
    sync = make(**IGNORE).using(delay=3600)
    first = sync.enqueue()
    parent = declare("tests.parent")(lambda: sync.enqueue().id).enqueue()

    run_jobs()

    assert parent.result() == first.id


def test_raise_also_applies_to_a_jobs_own_handler(declare, broker_database):
    poll = declare("tests.poll", unique=Unique(on_conflict="raise"))(lambda: poll.using(delay=1).enqueue())
    poll.enqueue()
    with pytest.raises(DuplicateJob):
        run_jobs()


def test_cancel_previous_starts_the_new_occurrence_of_a_unique_job(make, gateway, schedules):
    make(unique=True)
    now = schedules.now
    schedules.set_clock(now)
    schedules.add(job="tests.sync", every=1, overlap="cancel_previous")
    schedules.set_clock(now + timedelta(seconds=1))
    schedules.tick()
    move_to(gateway, old := Job.objects.get(), "running")

    schedules.set_clock(now + timedelta(seconds=2))

    assert schedules.tick().made == 1
    assert Job.objects.get(id=old.id).cancel_requested_at
    assert Job.objects.exclude(id=old.id).get().state == JobState.BLOCKED


@pytest.mark.parametrize("declared", [REPLACE, DEBOUNCE, IGNORE], ids=["replace", "debounce", "ignore"])
def test_a_duplicate_does_not_overtake_another_job_type_in_its_sequence(make, clock, send, declared):
    index, delete = make(sequence_key="doc:{k}", **declared), make("tests.delete", sequence_key="doc:{k}")
    handles = send([index.s(), delete.s(), index.s(), index.s(), delete.s(k=2), index.s()])

    clock.advance(5)

    assert handles[2] == handles[3] == handles[5]
    assert [run.id for run in run_jobs() if run.id != handles[4].id] == [each.id for each in handles[:3]]


def test_a_repeat_with_other_arguments_can_be_ignored(make, send):
    receive = make().using(idempotency_key="event")
    tolerant = receive.using(idempotency_conflict="ignore")
    first = receive.enqueue(v={"deliveries": 1})
    with pytest.raises(IdempotencyKeyReused, match="idempotency_conflict"):
        receive.enqueue(v={"deliveries": 2})

    assert send([tolerant.s(v={"deliveries": count}) for count in (2, 3)]) == [first, first]
    assert len({*send([tolerant.using(idempotency_key="next").s(v=count) for count in (1, 2)])}) == 1
    assert receive.using(idempotency_key="next").enqueue(v=1).is_duplicate
    assert arguments_of(first) == {"v": {"deliveries": 1}}
    with pytest.raises(IdempotencyKeyReused):
        make("tests.other").using(idempotency_key="event", idempotency_conflict="ignore").enqueue()


@pytest.mark.parametrize(
    "options", [{"idempotency_key": 1, "idempotency_conflict": "replace"}, {"idempotency_conflict": "ignore"}]
)
def test_an_invalid_idempotency_conflict_is_refused(make, options):
    with pytest.raises(InvalidOption):
        make().using(**options).enqueue()
