"""Test atomic jobs: the handler's writes, its enqueued jobs and the acknowledgement commit together."""

import logging
import sys
from functools import partial

import pytest
from django.db import DatabaseError, ProgrammingError, connection, transaction

from django_pgbroker import ConfigurationError, InvalidOption, JobState, Retry, Snooze, job
from django_pgbroker.domain.errors import ResultNotStored
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job, StatMinute
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.sessions import check_atomic_jobs
from django_pgbroker.store.leases import reclaim_jobs
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning, mentions

LEDGER = """
create table if not exists atomic_ledger (
    job_id bigint, amount int, constraint one_entry unique (job_id, amount) deferrable initially deferred
)
"""


@pytest.fixture(autouse=True)
def ledger(rows):
    rows.run(LEDGER)
    yield
    rows.run("drop table atomic_ledger")


def book(ctx, amount=1):
    with connection.cursor() as cursor:
        cursor.execute("insert into atomic_ledger values (%s, %s)", [ctx.id, amount])


@pytest.fixture
def booked(rows):
    return lambda: rows.one("select count(*) from atomic_ledger")


def outcomes(handle):
    found = Execution.objects.filter(job_id=handle.id).order_by("lease_token")
    return [Outcome(execution.outcome) for execution in found]


def test_writes_enqueues_and_acknowledgement_commit_together(declare, start, gate, booked):
    @declare()
    def follow_up():
        return 2

    @declare(name="tests.pay", atomic=True)
    def pay(ctx):
        book(ctx)
        follow_up.enqueue()
        gate.wait()
        return {"paid": 1}

    handle = pay.enqueue()
    start()
    gate.wait_until_arrived()
    assert booked() == 0
    assert Job.objects.count() == 1

    gate.open()
    wait_until(lambda: ArchivedJob.objects.count() == 2, "both are done")
    assert booked() == 1
    assert handle.result() == {"paid": 1}
    assert outcomes(handle) == [Outcome.COMPLETED]


@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="psycopg traces only on Linux")
def test_transaction_and_session_reset_add_three_round_trips_to_the_handler(
    declare, run_until_empty, booked, tmp_path, monkeypatch
):
    monkeypatch.setattr("django_pgbroker.worker.handlers.atomic._uses_snapshot", set())

    @declare(atomic=True)
    def pay(ctx, is_first):
        book(ctx)
        pgconn = connection.connection.pgconn
        transaction.on_commit(partial(pgconn.trace, trace.fileno()) if is_first else pgconn.untrace)

    pay.enqueue(is_first=False)  # The first reset also looks for a pooler.
    pay.enqueue(is_first=True)
    pay.enqueue(is_first=False)
    with (tmp_path / "trace").open("w") as trace:
        run_until_empty(concurrency=1)

    assert (booked(), (tmp_path / "trace").read_text().count("ReadyForQuery")) == (3, 4)


def test_atomic_jobs_are_counted_once_and_worker_exits_cleanly(declare, run_until_empty):
    @declare(atomic=True)
    def pay(ctx):
        book(ctx)

    handles = [pay.enqueue() for _ in range(20)]
    assert run_until_empty(concurrency=4) == 0
    assert {handle.status() for handle in handles} == {JobState.COMPLETED}
    counted = StatMinute.objects.values_list("outcome", "jobs")
    assert {outcome for outcome, _ in counted} == {Outcome.COMPLETED}
    assert sum(jobs for _, jobs in counted) == 20


@pytest.mark.parametrize(
    ("raised", "outcome"), [(ValueError("x"), Outcome.FAILED), (Retry(0), Outcome.FAILED), (Snooze(1), Outcome.SNOOZED)]
)
def test_exception_rolls_back_handler_writes(declare, run_until_empty, booked, raised, outcome):
    @declare(atomic=True, max_attempts=2)
    def pay(ctx):
        book(ctx)
        pay.enqueue()
        if Execution.objects.count() == 0:
            raise raised
        raise KeyError

    handle = pay.enqueue()
    run_until_empty()
    assert booked() == 0
    assert outcomes(handle)[0] is outcome
    assert handle.status() is JobState.DEAD
    assert ArchivedJob.objects.count() == 1


def test_deferred_constraint_violation_fails_job_and_rolls_back(declare, run_until_empty, booked):
    @declare(atomic=True, max_attempts=1)
    def pay(ctx):
        book(ctx)
        book(ctx)

    handle = pay.enqueue()
    run_until_empty()
    assert (booked(), outcomes(handle), handle.status()) == (0, [Outcome.FAILED], JobState.DEAD)
    assert ArchivedJob.objects.get().error_class == "django.db.utils.IntegrityError"


def test_set_rollback_fails_job(declare, run_until_empty, booked):
    @declare(atomic=True, max_attempts=1)
    def pay(ctx):
        book(ctx)
        transaction.set_rollback(True)

    handle = pay.enqueue()
    run_until_empty()
    assert (booked(), outcomes(handle)) == (0, [Outcome.FAILED])


def test_on_commit_exception_is_logged_and_job_stays_completed(declare, run_until_empty, booked, caplog):
    def fail():
        raise RuntimeError("the hook is broken")

    @declare(atomic=True)
    def pay(ctx):
        book(ctx)
        transaction.on_commit(fail)

    handle = pay.enqueue()
    assert run_until_empty() == 0
    assert (booked(), outcomes(handle), handle.status()) == (1, [Outcome.COMPLETED], JobState.COMPLETED)
    events = [getattr(record, "event", "") for record in caplog.records]
    assert "job.raised_after_commit" in events
    assert "lease.lost" not in events


def test_worker_cannot_commit_after_losing_lease(  # noqa: PLR0917
    declare, start, gate, rows, booked, settings
):
    settings.PGBROKER = {**settings.PGBROKER, "HEARTBEAT_SECONDS": 20}
    paid_by = []

    @declare(atomic=True)
    def pay(ctx):
        book(ctx)
        gate.wait()
        paid_by.append(ctx.attempt)

    handle = pay.enqueue()
    start(concurrency=1)
    gate.wait_until_arrived()
    with rows.gateway.transaction():  # otherwise the worker could renew the lease between the statements
        rows.run("update pgbroker.job set lease_expires_at = now() - interval '1 s', started_at = now()")
        assert [job.id for job in reclaim_jobs(rows.gateway, batch=10)] == [handle.id]
    gate.open()
    wait_until(lambda: handle.status() is JobState.COMPLETED, "it is run again", seconds=30)
    assert booked() == 1
    assert paid_by == [1, 2]
    assert outcomes(handle) == [Outcome.LOST, Outcome.COMPLETED]


def test_cancel_before_commit_rolls_back_writes(declare, start, gate, booked, settings):
    settings.PGBROKER = {**settings.PGBROKER, "LISTEN": False}  # only complete_job() can detect the cancel

    @declare(atomic=True)
    def pay(ctx):
        book(ctx)
        gate.wait()

    handle = pay.enqueue()
    start()
    gate.wait_until_arrived()
    handle.cancel(actor="ada", reason="wrong account")
    gate.open()
    wait_until(lambda: handle.status() is JobState.CANCELLED, "it has ended")
    assert booked() == 0
    assert outcomes(handle) == [Outcome.CANCELLED]
    assert mentions(ArchivedJob.objects.get().reason, "ada", "wrong account")


def test_unserializable_result_does_not_roll_back_writes(declare, run_until_empty, booked):
    @declare(atomic=True)
    def pay(ctx):
        book(ctx)
        return object()

    handle = pay.enqueue()
    run_until_empty()
    assert (booked(), handle.status()) == (1, JobState.COMPLETED)
    with pytest.raises(ResultNotStored):
        handle.result()


def test_timeout_rolls_back_writes(declare, run_until_empty, booked, prompt_interrupts):

    @declare(atomic=True, timeout=1, max_attempts=1)
    def pay(ctx):
        book(ctx)
        with connection.cursor() as cursor:
            cursor.execute("select pg_sleep(30)")

    handle = pay.enqueue()
    run_until_empty()
    assert (booked(), outcomes(handle)) == (0, [Outcome.TIMED_OUT])


def test_lost_connection_fails_attempt_and_job_is_retried(declare, run_until_empty, booked):
    @declare(atomic=True)
    def pay(ctx):
        book(ctx)
        if ctx.attempt == 1:
            with connection.cursor() as cursor:
                cursor.execute("select pg_terminate_backend(pg_backend_pid())")

    handle = pay.enqueue()
    run_until_empty()
    assert (booked(), outcomes(handle)) == (1, [Outcome.FAILED, Outcome.COMPLETED])


def test_job_row_is_not_locked_while_handler_runs(declare, start, gate, rows):
    @declare(atomic=True)
    def pay(ctx):
        book(ctx)
        gate.wait()

    pay.enqueue()
    start()
    gate.wait_until_arrived()
    assert rows.one("select id from pgbroker.job for update nowait")
    gate.open()


def test_atomic_jobs_have_shorter_default_and_maximum_timeout(declare, broker_database):
    short, long, plain = (
        declare(name="tests.short", atomic=True)(book),
        declare(name="tests.long", atomic=True, timeout=120)(book),
        declare(name="tests.plain")(book),
    )
    handles = [each.enqueue() for each in (short, long, plain)]
    found = dict(Job.objects.values_list("id", "timeout_seconds"))
    assert [found[handle.id] for handle in handles] == [30, 120, 300]
    with pytest.raises(InvalidOption, match=mentioning("timeout", "3,600")):
        short.using(timeout=3601).enqueue()


def test_invalid_atomic_declarations_are_rejected():
    async def handler():
        """A transaction can't span an await."""

    with pytest.raises(ConfigurationError, match=mentioning("atomic", "async")):
        job("tests.bad", atomic=True)(handler)
    with pytest.raises(ConfigurationError, match=mentioning("atomic", 1)):
        job("tests.bad", atomic=1)(book)
    with pytest.raises(ConfigurationError, match=mentioning("3,600", "3,601")):
        job("tests.bad", atomic=True, timeout=3601)(book)


def test_minimal_role_can_complete_job_but_not_modify_table(broker_database, rows):
    """The role may only call complete_job(), which checks the job ID and the fencing token."""
    rows.run("create role atomic_least nologin")
    try:
        rows.run("grant usage on schema pgbroker to atomic_least")
        rows.run("grant execute on function pgbroker.complete_job(bigint, bigint, bigint, jsonb, text) to atomic_least")
        running = rows.job(rows.queue(), JobState.RUNNING, lease_in=60, attempt=1)
        token = rows.one("select lease_token from pgbroker.job where id = %s", running)
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("set local role atomic_least")
            with pytest.raises(DatabaseError, match=mentioning(running)), transaction.atomic():
                cursor.execute("select pgbroker.complete_job(%s, %s, 5, null, null)", [running, token + 1])
            cursor.execute("select pgbroker.complete_job(%s, %s, 5, null, null)", [running, token])
        assert rows.state_of(running) is JobState.COMPLETED
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("set local role atomic_least")
            with pytest.raises(ProgrammingError, match="permission denied"):
                cursor.execute("delete from pgbroker.job")
            transaction.set_rollback(True)
    finally:
        rows.run("drop owned by atomic_least")
        rows.run("drop role atomic_least")


def test_atomic_and_regular_jobs_run_in_same_worker(declare, run_until_empty, booked, caplog):
    @declare(name="tests.atomic", atomic=True)
    def pay(ctx):
        book(ctx)

    @declare(name="tests.plain")
    def plain(ctx):
        book(ctx)

    handles = [kind.enqueue() for kind in (pay, plain) * 10]
    with caplog.at_level(logging.WARNING, "django_pgbroker"):
        run_until_empty(concurrency=4)
    assert {handle.status() for handle in handles} == {JobState.COMPLETED}
    assert booked() == 20
    assert not [record for record in caplog.records if getattr(record, "event", "") == "lease.lost"]


def test_the_doctor_names_a_long_atomic_job(declare, start, gate, rows):
    def wait():
        gate.wait()

    declare("tests.plain")(wait).enqueue()
    handle = declare(atomic=True, timeout=600)(wait).enqueue()
    start(concurrency=2)
    gate.wait_until_arrived(2)
    check = partial(check_atomic_jobs, CheckContext("default", rows.gateway))
    backdate = "update pgbroker.job set leased_at = leased_at - interval '2 minutes' where (id = %s) = %s"
    rows.run(backdate, handle.id, False)
    assert check().level is Level.OK
    rows.run(backdate, handle.id, True)
    assert (check().level, check().figures["job_id"]) == (Level.NOTICE, handle.id)
    gate.open()
