"""``pgbroker_run JOB_ID`` runs a job in the main thread, and claims and records it as a worker does."""

import os
import signal
import threading

import pytest
from django.core.management import CommandError, call_command
from django.db import connection, transaction

from django_pgbroker import pause_queue
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job, Worker
from django_pgbroker.worker import single_run
from tests.maintenance.waiting import wait_until
from tests.messages import mentioning, mentions
from tests.worker.handlers import declare
from tests.worker.timing import tolerate_late_heartbeats

__all__ = ["declare", "tolerate_late_heartbeats"]


@pytest.fixture
def run(capsys):
    """Return a function that runs the command and returns its exit status and output."""

    def run(job_id, *arguments):
        status = 0
        try:
            call_command("pgbroker_run", str(job_id), *arguments)
        except SystemExit as error:
            status = error.code
        captured = capsys.readouterr()
        return status, captured.out + captured.err

    return run


def refuse(job_id, *arguments):
    """Run the command, expect it to refuse the job, and return the message."""
    with pytest.raises(CommandError) as caught:
        call_command("pgbroker_run", str(job_id), *arguments)
    assert caught.value.returncode == 2
    return str(caught.value)


@pytest.fixture
def greet(broker_database, declare):
    @declare()
    def greet(ctx, name: str) -> dict:
        return {"text": f"hello {name}", "is_main": threading.current_thread() is threading.main_thread()}

    return greet


def test_a_job_is_run_in_the_main_thread_and_completed(greet, run):
    other, handle = greet.enqueue("nobody"), greet.enqueue("you")

    status, output = run(handle.id)

    assert status == 0
    assert handle.result() == {"text": "hello you", "is_main": True}
    assert mentions(output, handle.id, "completed")
    assert '"hello you"' in output
    assert other.status() is JobState.PENDING
    worker = Worker.objects.get()
    assert worker.stop_reason == "stopped"
    assert Execution.objects.get().worker_id == worker.pk


def test_failure_prints_the_traceback_and_the_next_state(declare, broker_database, run):
    @declare(max_attempts=2)
    def fail():
        raise ValueError("wrong")

    handle = fail.enqueue()
    status, output = run(handle.id)
    assert status == 1
    assert "ValueError: wrong" in output
    assert "in fail" in output
    assert mentions(output, "pending")
    assert Job.objects.get(pk=handle.id).attempt == 1

    status, output = run(handle.id)
    assert status == 1
    assert mentions(output, "dead", ArchivedJob.objects.get().reason)


def test_scheduled_job_runs_only_with_now(greet, run):
    handle = greet.using(delay=3600).enqueue("you")
    assert mentions(refuse(handle.id), handle.id, f"{Job.objects.get().available_at:%Y-%m-%d}", "--now")
    assert handle.status() is JobState.SCHEDULED
    assert run(handle.id, "--now")[0] == 0
    assert handle.status() is JobState.COMPLETED


def test_unclaimable_job_is_explained_and_registers_no_worker(greet, rows):
    done, running, expired, unknown = (greet.enqueue(str(number)) for number in range(4))
    call_command("pgbroker_run", str(done.id))
    rows.run(
        "update pgbroker.job set state = 1, worker_id = (select min(id) from pgbroker.worker), leased_at = now(),"
        " lease_token = 1, lease_expires_at = now() + interval '1 h' where id = %s",
        running.id,
    )
    rows.run("update pgbroker.job set expires_at = now() where id = %s", expired.id)
    rows.run("update pgbroker.job set job_type_id = %s where id = %s", rows.job_type("elsewhere.job"), unknown.id)

    assert mentions(refuse(done.id), done.id, "completed")
    assert mentions(refuse(running.id), running.id, Worker.objects.get().name)
    assert mentions(refuse(expired.id), expired.id, "expired")
    assert mentions(refuse(unknown.id), "elsewhere.job")
    assert mentions(refuse(987_654_321), 987_654_321)
    assert Worker.objects.count() == 1


def test_job_in_a_paused_queue_runs_with_a_notice(greet, run):
    handle = greet.enqueue("you")
    pause_queue("default", actor="test")
    status, output = run(handle.id)
    assert status == 0
    assert mentions(output, "default", "paused")


def test_an_async_handler_runs_too(declare, broker_database, run):
    @declare()
    async def fetch() -> int:
        return 7

    handle = fetch.enqueue()
    assert run(handle.id)[0] == 0
    assert handle.result() == 7


def test_first_signal_requests_a_stop_and_second_releases_the_job(declare, broker_database, run):
    events, before = [], signal.getsignal(signal.SIGINT)

    @declare()
    def stubborn(ctx):
        os.kill(os.getpid(), signal.SIGINT)
        wait_until(ctx.should_stop, "the stop is requested")
        events.append("asked")
        os.kill(os.getpid(), signal.SIGINT)
        wait_until(lambda: False, "the end")

    handle = stubborn.enqueue()
    status, output = run(handle.id)

    assert events == ["asked"]
    assert status == 1
    assert mentions(output, "ctx.should_stop()", "interrupted")
    assert Execution.objects.get().outcome == Outcome.INTERRUPTED
    stored = Job.objects.get(pk=handle.id)
    assert (stored.state, stored.attempt) == (JobState.PENDING, 0)
    assert signal.getsignal(signal.SIGINT) is before


@pytest.mark.usefixtures("tolerate_late_heartbeats")
def test_lease_is_renewed_and_timeouts_are_ignored(declare, broker_database, run, settings, rows):
    settings.PGBROKER = {"LEASE_SECONDS": 60, "HEARTBEAT_SECONDS": 0.5}

    @declare(timeout=1, heartbeat_timeout=1)
    def slow(ctx):
        first = rows.one("select lease_expires_at from pgbroker.job where id = %s", ctx.id)
        ends = "select lease_expires_at > %s + interval '1.2 s' from pgbroker.job where id = %s"
        wait_until(lambda: rows.one(ends, first, ctx.id), "the lease is renewed again and again")
        return ctx.should_stop()

    handle = slow.enqueue()
    assert run(handle.id)[0] == 0
    assert handle.result() is False


def test_lost_claim_is_reported_and_changes_nothing(declare, broker_database, run, rows):
    @declare()
    def lose(ctx):
        rows.run("update pgbroker.job set lease_token = lease_token + 1000 where id = %s", ctx.id)

    handle = lose.enqueue()
    status, output = run(handle.id)
    assert status == 1
    assert mentions(output, "lost")
    assert not Execution.objects.filter(outcome=Outcome.COMPLETED).exists()
    assert handle.status() is JobState.RUNNING


def test_outcome_is_recorded_after_a_lost_connection(declare, broker_database, run, rows):
    @declare()
    def cut():
        rows.run(
            "select pg_terminate_backend(pid) from pg_stat_activity"
            " where application_name like 'pgbroker worker%%' and datname = current_database()"
        )

    handle = cut.enqueue()
    status, output = run(handle.id)
    assert mentions(output, "connection"), "the driver's error is printed"
    assert status == 0
    assert handle.status() is JobState.COMPLETED


@pytest.mark.parametrize("number", ["0", str(2**63)])
def test_out_of_range_id_is_rejected(number, broker_database):
    with pytest.raises(CommandError, match=mentioning(number)) as refused:
        call_command("pgbroker_run", number)
    assert refused.value.returncode == 2


def test_the_last_progress_is_kept_if_the_job_is_locked_when_it_ends(declare, broker_database, run, monkeypatch):
    @declare()
    def report(ctx):
        ctx.progress(3, 3, "sent")

    handle, run_cycle = report.enqueue(), single_run.run_cycle_safely

    def run_cycle_during_a_lock(*args, **kwargs):
        monkeypatch.setattr(single_run, "run_cycle_safely", run_cycle)
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("select from pgbroker.job for no key update")
            return run_cycle(*args, **kwargs)

    monkeypatch.setattr(single_run, "run_cycle_safely", run_cycle_during_a_lock)
    assert run(handle.id)[0] == 0
    assert handle.progress() == (3, 3, "sent")
