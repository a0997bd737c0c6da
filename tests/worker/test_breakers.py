"""Test circuit breakers with real workers: opening, parking jobs, probing and closing."""

import threading

import pytest
from django.db import connection

from django_pgbroker import Cancel, CircuitBreaker, Constant, RateLimit, Retry, Snooze
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.states import JobState
from django_pgbroker.maintenance.breakers import BreakerMonitor
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.models import Breaker, BreakerChange, Job, JobType
from tests.maintenance.waiting import wait_until
from tests.messages import numbers_in
from tests.worker.workers import QUICK

pytestmark = pytest.mark.slow


@pytest.fixture
def start_breaker_task(broker_database):
    """Return a function that starts the breaker maintenance task. Call it after declaring the job types.

    The first tick finishes before the function returns. That tick creates the breakers and locks their rows, so a
    concurrent worker would report its failures late and run an unpredictable number of attempts.
    """
    stopping, runners = threading.Event(), []

    def start_breaker_task():
        runners.append(MaintenanceRunner("default", [BreakerMonitor], stopping))
        runners[-1].run_once()
        runners[-1].start()

    yield start_breaker_task
    stopping.set()
    for runner in runners:
        assert runner.join()


def run(statement, *params):
    with connection.cursor() as cursor:
        cursor.execute(statement, params)


def test_consecutive_failures_open_breaker_and_jobs_keep_their_attempts(declare, start, start_breaker_task):
    calls = []

    @declare(breaker=CircuitBreaker(failures=3, open_for=3600), max_attempts=1)
    def charge():
        calls.append(1)
        raise ConnectionError("refused")

    for _ in range(500):
        charge.enqueue()
    start_breaker_task()
    worker = start(concurrency=1)
    wait_until(lambda: Job.objects.filter(state=JobState.PARKED).exists(), "jobs are parked")
    worker.drain()

    breaker = Breaker.objects.get()
    assert (breaker.name, breaker.state) == ("type:tests.charge", BreakerState.OPEN)
    assert 60 in numbers_in(breaker.change_reason)
    assert BreakerChange.objects.count() == 1
    assert 3 <= len(calls) < 500
    assert Job.objects.count() == 500 - len(calls)
    assert set(Job.objects.values_list("attempt", flat=True)) == {0}


@pytest.mark.parametrize(("jobs", "state"), [(1, BreakerState.CLOSED), (2, BreakerState.OPEN)])
def test_one_job_with_the_default_attempts_cannot_open_a_breaker(declare, start, start_breaker_task, jobs, state):
    @declare(breaker=CircuitBreaker(), max_attempts=None, retry=Constant(0))
    def charge():
        raise ConnectionError("refused")

    for _ in range(jobs):
        charge.enqueue()
    start_breaker_task()
    worker = start(concurrency=1)
    wait_until(lambda: BreakerChange.objects.exists() or not Job.objects.exists(), "it opens, or the jobs are dead")
    worker.drain()

    assert Breaker.objects.get().state == state


@pytest.mark.parametrize(
    "options", [{}, {"sequence_key": "all"}, {"concurrency": 1}, {"rate_limit": RateLimit(20, per=1, burst=1)}], ids=str
)
def test_successful_probe_closes_breaker_and_remaining_jobs_run(declare, start, start_breaker_task, options):
    is_down, done = [True], []

    @declare(breaker=CircuitBreaker(failures=2, open_for=1), max_attempts=5, **options)
    def charge(number):
        if is_down[0]:
            raise ConnectionError("refused")
        done.append(number)

    handles = [charge.enqueue(number) for number in range(5)]
    start_breaker_task()
    start(concurrency=1)
    wait_until(BreakerChange.objects.exists, "the breaker opens")
    is_down[0] = False
    wait_until(lambda: all(handle.status() is JobState.COMPLETED for handle in handles), "all are done")
    wait_until(lambda: Breaker.objects.get().state == BreakerState.CLOSED, "the breaker closes")
    moves = BreakerChange.objects.order_by("id").values_list("from_state", "to_state")
    assert list(moves)[:1] == [(0, 1)]
    assert list(moves)[-2:] == [(1, 2), (2, 0)]
    assert (done if "sequence_key" in options else sorted(done)) == [0, 1, 2, 3, 4]


def test_failed_probe_reopens_breaker_without_using_an_attempt(declare, start, start_breaker_task):
    @declare(breaker=CircuitBreaker(failures=1, open_for=1), max_attempts=3)
    def charge():
        raise ConnectionError("refused")

    job = charge.enqueue()
    start_breaker_task()
    start(concurrency=1)
    wait_until(lambda: BreakerChange.objects.filter(from_state=2, to_state=1).count() >= 2, "two probes have failed")
    assert job.status() is not JobState.DEAD
    live = Job.objects.get(pk=job.id)
    assert live.max_attempts - live.attempt >= 2


def test_failures_while_breaker_row_is_locked_are_counted_later(declare, start, rows):
    @declare(breaker=CircuitBreaker(failures=1, window=3600, open_for=3600), max_attempts=3)
    def charge():
        raise ConnectionError("refused")

    start(concurrency=1)
    wait_until(Breaker.objects.exists, "it is declared")
    with rows.gateway.transaction():
        rows.run("select from pgbroker.breaker for no key update")
        job = charge.enqueue()
        wait_until(lambda: job.status() is JobState.DEAD, "the worker does not wait for the row")
    wait_until(BreakerChange.objects.exists, "it opens")
    assert set(numbers_in(Breaker.objects.get().change_reason)) == {3, 3600}


def test_retry_counts_as_failure_but_snooze_and_cancel_do_not(declare, start):
    @declare(breaker=CircuitBreaker(failures=2, open_for=3600), max_attempts=1)
    def charge(how):
        raise {"snooze": Snooze(3600), "cancel": Cancel(), "retry": Retry(0)}[how]

    handles = [charge.enqueue(how=how) for how in ("snooze", "cancel", "cancel", "snooze", "retry")]
    worker = start(concurrency=1)
    wait_until(lambda: handles[-1].status() is JobState.DEAD, "all have run")
    worker.drain()
    breaker = Breaker.objects.get()
    assert (breaker.window_failures, breaker.window_successes) == (1, 0)


def test_breaker_stays_closed_below_failure_share(declare, run_until_empty):
    @declare(breaker=CircuitBreaker(failures=3, share=0.5), max_attempts=1)
    def charge(fails):
        if fails:
            raise ConnectionError("refused")

    for number in range(20):
        charge.enqueue(fails=number in (17, 18, 19))
    run_until_empty(concurrency=1)
    assert Breaker.objects.get().state == BreakerState.CLOSED


def test_job_types_with_same_resource_share_a_breaker(declare, start, start_breaker_task):
    stripe = CircuitBreaker(failures=1, open_for=3600, resource="stripe")

    @declare(breaker=stripe, max_attempts=1)
    def charge():
        raise ConnectionError("refused")

    @declare(breaker=stripe)
    def refund():
        raise AssertionError("must not run")

    charge.enqueue()
    start_breaker_task()
    worker = start(concurrency=1)
    wait_until(lambda: Breaker.objects.filter(state=BreakerState.OPEN).exists(), "the breaker opens")
    refund.enqueue()
    wait_until(lambda: Job.objects.filter(state=JobState.PARKED).exists(), "the refund is parked")
    worker.drain()
    breaker = Breaker.objects.get(state=BreakerState.OPEN)
    assert breaker.name == "resource:stripe"
    assert set(breaker.job_type_ids) == set(
        JobType.objects.filter(name__in=["tests.charge", "tests.refund"]).values_list("id", flat=True)
    )


def test_queue_breaker_suspends_only_its_queue(declare, start, settings):
    settings.PGBROKER = QUICK | {
        "QUEUES": {"default": {}, "mail": {"breaker": {"failures": 1, "open_for": 3600}}},
    }

    @declare(max_attempts=1)
    def fail():
        raise ConnectionError("refused")

    @declare()
    def succeed():
        return None

    fail.using(queue="mail").enqueue()
    start("mail,default", concurrency=1)
    wait_until(lambda: Breaker.objects.filter(state=BreakerState.OPEN).exists(), "the breaker opens")
    held, free = succeed.using(queue="mail").enqueue(), succeed.using(queue="default").enqueue()
    wait_until(lambda: free.status() is JobState.COMPLETED, "the other queue goes on")
    assert held.status() is JobState.PENDING


def test_job_does_not_start_after_its_type_is_quarantined_elsewhere(declare, start, gate):
    @declare(max_attempts=1)
    def slow(number):
        if number == 0:
            gate.wait()
        return number

    @declare()
    def quick():
        return None

    slow.enqueue(number=0)
    worker = start(concurrency=1)
    gate.wait_until_arrived()
    run("update pgbroker.job_type set quarantined_at = now() where name = 'tests.slow'")
    slow.enqueue(number=1)
    gate.open()
    done = quick.enqueue()
    wait_until(lambda: done.status() is JobState.COMPLETED, "others run")
    worker.drain()
    assert list(Job.objects.values_list("attempt", flat=True)) == [0]


@pytest.mark.parametrize("outcome", ["completes", "fails"])
def test_no_breaker_is_created_for_unguarded_job_type(declare, run_until_empty, outcome):
    @declare(max_attempts=1)
    def plain():
        if outcome == "fails":
            raise ValueError("no")

    plain.enqueue()
    run_until_empty()
    assert not Breaker.objects.filter(name="type:tests.plain").exists()


def test_crash_is_counted_later_if_job_type_row_is_locked(declare, start, rows):
    @declare()
    def work():
        pass

    worker = start(concurrency=1)
    held = "select from pgbroker.job_type where name = 'tests.work' for no key update"
    first = work.enqueue()
    wait_until(lambda: first.status() is JobState.COMPLETED, "the worker is at work")
    with rows.gateway.transaction():
        rows.run(held)
        # Simulate a child process that dies while running a handler.
        worker.worker._breaker_reporter._crashes.append("tests.work")
        handles = [work.enqueue() for _ in range(20)]
        wait_until(lambda: all(handle.status() is JobState.COMPLETED for handle in handles), "all are done")
        assert JobType.objects.get(name="tests.work").death_count == 0
    wait_until(lambda: JobType.objects.get(name="tests.work").death_count == 1, "the death is counted")


def test_deleted_breaker_is_recreated_and_can_open(declare, start):
    @declare(breaker=CircuitBreaker(failures=2, open_for=3600), max_attempts=1)
    def charge():
        raise ConnectionError("refused")

    worker = start(concurrency=1)
    wait_until(Breaker.objects.exists, "it is declared")
    Breaker.objects.all().delete()
    charge.enqueue()
    wait_until(Breaker.objects.exists, "the worker recreates the breaker")
    for _ in range(3):
        charge.enqueue()
    wait_until(lambda: Breaker.objects.get().state == 1, "it opens")
    worker.drain()


def test_always_failing_job_does_not_block_other_jobs_forever(declare, start, start_breaker_task):
    is_healthy = threading.Event()

    @declare(breaker=CircuitBreaker(failures=2, open_for=1), max_attempts=20)
    def charge(poison=False):
        if poison or not is_healthy.is_set():
            raise ConnectionError("refused")

    poison = charge.enqueue(poison=True)
    others = [charge.enqueue() for _ in range(4)]
    worker = start(concurrency=1)
    wait_until(lambda: Breaker.objects.filter(state=1).exists(), "it opens")
    is_healthy.set()
    start_breaker_task()
    done = {JobState.COMPLETED}
    wait_until(lambda: {handle.status() for handle in others} == done, "the other jobs complete", seconds=30)
    assert poison.status() is not JobState.COMPLETED
    worker.drain()
