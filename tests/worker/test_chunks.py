"""Test chunked handlers, which process several jobs in one call with a separate outcome for each job."""

import threading
from dataclasses import dataclass

import pytest
from django.db import connection, transaction

from django_pgbroker import ChunkJob, JobState, Snooze, cancel_job
from django_pgbroker.domain.errors import ConfigurationError, InvalidArguments
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job
from django_pgbroker.operations.job_types import job
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning, mentions

pytestmark = pytest.mark.slow


@dataclass
class Contact:
    """The arguments of one job."""

    contact_id: int
    note: str = ""


@pytest.fixture
def push(declare):
    """Return a function that declares a chunked job type from a callable that takes the list of jobs."""

    def make(handle, *, chunk=10, max_attempts=1, **options):
        @declare(chunk=chunk, arguments=Contact, max_attempts=max_attempts, **options)
        def push(jobs):
            handle(jobs)

        return push

    return make


def states():
    return {each.id: JobState(each.state) for each in ArchivedJob.objects.all()}


def test_chunk_receives_jobs_in_order_and_completes_them_on_return(push, run_until_empty):
    calls = []
    job_type = push(calls.append)
    handles = [job_type.enqueue(number, note=f"n{number}") for number in range(25)]

    assert run_until_empty(concurrency=1) == 0
    assert [len(call) for call in calls] == [10, 10, 5]
    assert [each.arguments for call in calls for each in call] == [Contact(n, f"n{n}") for n in range(25)]
    assert [each.id for call in calls for each in call] == [handle.id for handle in handles]
    assert set(states().values()) == {JobState.COMPLETED}
    assert Execution.objects.filter(outcome=Outcome.COMPLETED).count() == 25


def test_each_job_in_chunk_has_its_own_outcome(push, start):
    def decide(jobs):
        done, failed, again, _left = jobs
        done.complete({"sent": done.arguments.contact_id})
        failed.fail(ValueError("no such contact"))
        again.fail(Snooze(3600))

    job_type = push(decide)
    done, failed, again, left = [job_type.enqueue(number) for number in range(4)]

    worker = start(concurrency=1)
    wait_until(lambda: len(states()) == 3, "three have ended")
    worker.drain()
    assert done.result() == {"sent": 0}
    dead = ArchivedJob.objects.get(id=failed.id)
    assert (dead.state, dead.error_class, dead.error_message) == (13, "builtins.ValueError", "no such contact")
    assert left.status() is JobState.COMPLETED
    snoozed = Job.objects.get(id=again.id)
    assert (snoozed.state, snoozed.attempt, snoozed.snoozes) == (JobState.SCHEDULED, 0, 1)


def test_handler_exception_fails_only_undecided_jobs(push, run_until_empty):
    def decide(jobs):
        jobs[0].complete()
        jobs[1].fail(KeyError("x"))
        raise RuntimeError("the service is away")

    job_type = push(decide)
    handles = [job_type.enqueue(number) for number in range(4)]

    run_until_empty(concurrency=1)
    errors = [ArchivedJob.objects.get(id=handle.id).error_class for handle in handles]
    assert errors == [None, "builtins.KeyError", "builtins.RuntimeError", "builtins.RuntimeError"]


def test_only_failed_jobs_of_chunk_are_retried(push, run_until_empty):
    seen = []

    def decide(jobs):
        seen.append(sorted(each.arguments.contact_id for each in jobs))
        for each in jobs:
            if each.arguments.contact_id % 2 and each.attempt == 1:
                each.fail(ValueError("odd"))

    job_type = push(decide, max_attempts=2)
    for number in range(6):
        job_type.enqueue(number)

    run_until_empty(concurrency=1)
    assert seen[0] == [0, 1, 2, 3, 4, 5]
    assert sorted(number for call in seen[1:] for number in call) == [1, 3, 5]
    assert set(states().values()) == {JobState.COMPLETED}


def test_invalid_arguments_fail_only_their_job(push, run_until_empty):
    calls = []
    job_type = push(calls.append)
    good, bad = job_type.enqueue(1), job_type.enqueue(2)
    with connection.cursor() as cursor:
        cursor.execute("""update pgbroker.job_payload set arguments = '{"contact": 2}' where job_id = %s""", [bad.id])
        cursor.execute("update pgbroker.job set created_at = created_at - interval '1 hour'")

    run_until_empty(concurrency=1)
    assert [each.id for each in calls[0]] == [good.id]
    assert good.status() is JobState.COMPLETED
    assert ArchivedJob.objects.get(id=bad.id).error_class == "builtins.TypeError"


def test_open_transaction_fails_whole_chunk(push, run_until_empty):
    def decide(jobs):
        transaction.set_autocommit(False)
        connection.cursor().execute("select 1")
        jobs[0].complete()

    job_type = push(decide)
    handles = [job_type.enqueue(number) for number in range(2)]
    run_until_empty(concurrency=1)
    assert [handle.status() for handle in handles] == [JobState.DEAD] * 2


def test_cancel_interrupts_chunk_and_others_rerun_without_using_attempt(push, start, prompt_interrupts):
    began = threading.Event()
    calls = []

    def decide(jobs):
        calls.append([(each.id, each.attempt) for each in jobs])
        if len(calls) == 1:
            began.set()
            while True:
                connection.cursor().execute("select pg_sleep(0.01)")

    job_type = push(decide)
    first, second, third = [job_type.enqueue(number) for number in range(3)]
    worker = start(concurrency=1, until_empty=True)
    assert began.wait(60)
    cancel_job(second.id, actor="test")
    worker.join()

    assert second.status() is JobState.CANCELLED
    # They may rerun in one call or two, because their results can be acknowledged in different poll cycles.
    assert sorted(each for call in calls[1:] for each in call) == [(first.id, 1), (third.id, 1)]
    assert [first.status(), third.status()] == [JobState.COMPLETED] * 2
    reasons = Execution.objects.filter(outcome=Outcome.INTERRUPTED).values_list("reason", flat=True)
    [reason] = set(reasons)
    assert mentions(reason, "chunk")


def test_chunk_timeout_applies_to_every_job(push, run_until_empty, prompt_interrupts):

    def decide(jobs):
        while True:
            connection.cursor().execute("select pg_sleep(0.01)")

    job_type = push(decide, timeout=1)
    for number in range(3):
        job_type.enqueue(number)
    run_until_empty(concurrency=1)
    assert {Outcome(each.outcome) for each in Execution.objects.all()} == {Outcome.TIMED_OUT}
    assert list(states().values()) == [JobState.DEAD] * 3


def test_hung_chunk_is_abandoned_once_and_worker_continues(push, start, settings, gate, declare):
    settings.PGBROKER = {"POLL_MAX_SECONDS": 0.1, "STOP_GRACE_SECONDS": 0.4, "DRAIN_SECONDS": 1}

    def hang(jobs):
        while True:
            try:
                gate.wait()
            except BaseException:
                continue
            return

    job_type = push(hang, timeout=1)

    @declare()
    def ordinary():
        pass

    for number in range(3):
        job_type.enqueue(number)
    worker = start(concurrency=1, max_hung=5)
    wait_until(lambda: len(states()) == 3, "the three jobs are abandoned")
    handle = ordinary.enqueue()
    wait_until(lambda: handle.status() is JobState.COMPLETED, "the slot works again")
    assert worker.worker._pools.hung_count == 1
    assert worker.worker._pools.running_ids() == set()
    gate.open()
    worker.drain()


def test_chunked_and_regular_jobs_share_slots(push, declare, run_until_empty):
    sizes, alone = [], []
    job_type = push(lambda jobs: sizes.append(len(jobs)), chunk=50)

    @declare()
    def ordinary(number):
        alone.append(number)

    for number in range(200):
        job_type.enqueue(number)
        ordinary.enqueue(number)
    run_until_empty(concurrency=4)
    assert (sum(sizes), sorted(alone)) == (200, list(range(200)))
    assert max(sizes) == 50
    assert set(states().values()) == {JobState.COMPLETED}


def test_arguments_are_validated_on_enqueue(push):
    job_type = push(lambda jobs: None)
    with pytest.raises(InvalidArguments, match="contact_id"):
        job_type.enqueue(note="x")
    with pytest.raises(InvalidArguments, match=mentioning("nota")):
        job_type.enqueue(1, nota="x")


@pytest.mark.parametrize(
    "mutate", [list.clear, lambda jobs: jobs.pop(0), lambda jobs: jobs.append(jobs[0]), lambda jobs: jobs.append("x")]
)
def test_each_job_gets_one_outcome_if_handler_mutates_list(push, run_until_empty, mutate):
    job_type = push(mutate)
    for number in range(3):
        job_type.enqueue(number)
    run_until_empty(concurrency=1)
    assert list(states().values()) == [JobState.COMPLETED] * 3
    assert Execution.objects.count() == 3


class Uninspectable:
    """An object that raises when its class is inspected."""

    @property
    def __class__(self):
        raise SystemExit("no class")


class UninspectableError(Exception):
    @property
    def __class__(self):
        raise SystemExit("no class")


@pytest.mark.parametrize(
    "decide", [lambda job: job.complete(Uninspectable()), lambda job: job.fail(ValueError(Uninspectable()))]
)
def test_uninspectable_result_fails_only_its_job(push, run_until_empty, decide):
    job_type = push(lambda jobs: decide(jobs[0]))
    first, second = job_type.enqueue(1), job_type.enqueue(2)
    run_until_empty(concurrency=1)
    assert (first.status(), second.status()) == (JobState.DEAD, JobState.COMPLETED)


def test_uninspectable_exception_fails_whole_chunk(push, run_until_empty):
    def fail(jobs):
        raise UninspectableError

    job_type = push(fail)
    handles = [job_type.enqueue(number) for number in range(2)]
    run_until_empty(concurrency=1)
    assert [handle.status() for handle in handles] == [JobState.DEAD] * 2


def test_arguments_dict_accepts_any_keyword_arguments(declare, run_until_empty):
    seen = []

    @declare(chunk=5, arguments=dict)
    def anything(jobs):
        seen.extend(each.arguments for each in jobs)

    anything.enqueue(a=1, b=[2])
    run_until_empty()
    assert seen == [{"a": 1, "b": [2]}]


def test_job_outcome_is_set_once_and_fail_requires_exception(push, run_until_empty):
    raised = []

    def decide(jobs):
        [only] = jobs
        with pytest.raises(TypeError, match=mentioning("fail()", "'wrong'")):
            only.fail("wrong")
        only.complete()
        with pytest.raises(RuntimeError, match=mentioning(only.id)):
            only.fail(ValueError())
        raised.append(only.ctx.attempt)
        assert isinstance(only, ChunkJob)

    handle = push(decide).enqueue(1)
    run_until_empty()
    assert (raised, handle.status()) == ([1], JobState.COMPLETED)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"chunk": 1, "arguments": dict}, mentioning("chunk", 2, "1,000")),
        ({"chunk": True, "arguments": dict}, mentioning("chunk", 2, "1,000")),
        ({"chunk": 10}, "arguments="),
        ({"arguments": dict}, mentioning("chunk=")),
        ({"chunk": 10, "arguments": dict, "atomic": True}, "atomic=True"),
        ({"chunk": 10, "arguments": dict, "executor": "process"}, "executor=process"),
        ({"chunk": 10, "arguments": dict, "heartbeat_timeout": 5}, "heartbeat_timeout"),
    ],
)
def test_invalid_chunk_options_are_rejected(options, message):
    with pytest.raises(ConfigurationError, match=message):
        job("tests.chunked", **options)(lambda jobs: None)
