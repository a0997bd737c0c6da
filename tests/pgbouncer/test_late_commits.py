"""Test poll cycles that commit after their worker has reconnected.

Behind a pooler, the worker doesn't know which backend to terminate, so it has to check again later.
"""

import os
import socket
import threading

import psycopg
import pytest

from django_pgbroker.domain.attempt_results import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution, Job
from django_pgbroker.store.claim import claim_jobs
from django_pgbroker.worker import recovery
from django_pgbroker.worker.cycle import run_cycle
from django_pgbroker.worker.fetching.bounds import Start
from django_pgbroker.worker.fetching.poller import Poll
from django_pgbroker.worker.options import WorkerOptions, parse_queues
from django_pgbroker.worker.recovery import LateCommitRecovery, recover_commit
from django_pgbroker.worker.session import open_session
from tests.maintenance.waiting import wait_until

pytestmark = pytest.mark.slow

WAITING = "select count(*) from pg_locks where not granted and relation = 'pgbroker.execution'::regclass"


@pytest.fixture
def noop(declare):
    return declare("tests.noop")(lambda: 1)


@pytest.fixture
def session(noop, behind_pooler):
    opened = open_session(WorkerOptions(parse_queues("default")))
    yield opened
    opened.end("test")


def claim_one(session):
    [claimed] = claim_jobs(
        session.gateway, queue_id=session.pollers[0].queue_id, job_type_ids=list(session.directory.job_types), batch=1,
        lease_seconds=60, worker_id=session.worker_id,
    )  # fmt: skip
    return claimed


@pytest.fixture
def interrupt_cycle(session, rows):
    """Return a function that disconnects a poll cycle while its acknowledgement, sent before its claim, is blocked."""
    threads = []

    def lose(result):
        errors, sent = [], threading.Event()

        def take():
            try:
                run_cycle(
                    session,
                    [result],
                    [Poll(session.pollers[0], 10, 0, Start(), promote_lower_bound=None, is_woken=False)],
                    meanwhile=sent.set,
                )
            except psycopg.Error as error:
                errors.append(error)

        threads.append(threading.Thread(target=take))
        threads[-1].start()
        # The server can wait for the lock before the commit has been sent. Disconnecting then would roll back.
        wait_until(lambda: sent.is_set() and rows.one(WAITING), "the poll cycle is sent and blocked")
        with socket.socket(fileno=os.dup(session.gateway.connection.fileno())) as cut:
            cut.shutdown(socket.SHUT_RDWR)
        threads[-1].join(60)
        assert errors

    return lose


@pytest.fixture
def unlock(rows):
    """Lock the execution table and yield a function that releases the lock."""
    rows.run("begin")
    rows.run("lock table pgbroker.execution in exclusive mode")
    yield lambda: rows.run("commit")
    rows.gateway.connection.rollback()


def test_claims_of_late_commit_are_released_without_using_attempt(session, noop, unlock, interrupt_cycle, monkeypatch):
    monkeypatch.setattr(recovery, "_LATE_SECONDS", (0, 0))
    noop.enqueue()
    claimed = claim_one(session)
    second = noop.enqueue()
    result = AttemptResult(claimed.id, claimed.lease_token, Outcome.COMPLETED, JobState.COMPLETED)
    late = LateCommitRecovery()

    interrupt_cycle(result)
    session.reconnect()
    assert recover_commit(session, [claimed], [result]) == set(), "not yet"
    late.expect(session)
    late.check(session, [claimed])
    assert second.status() is JobState.PENDING

    unlock()
    wait_until(lambda: second.status() is JobState.RUNNING, "the poll cycle commits without its worker")
    late.check(session, [claimed])
    assert second.status() is JobState.PENDING
    assert Job.objects.get(pk=second.id).attempt == 0

    assert run_cycle(session, [result], ()).acknowledged.stale == {claimed.id}
    assert Execution.objects.filter(job_id=claimed.id).count() == 1
    assert ArchivedJob.objects.get(pk=claimed.id).state == JobState.COMPLETED


def test_late_checks_are_limited_and_keep_in_flight_jobs(session, noop, monkeypatch):
    monkeypatch.setattr(recovery, "_LATE_SECONDS", (0,))
    held, stray = noop.enqueue(), None
    claimed = claim_one(session)
    late = LateCommitRecovery()
    session.reconnect()
    late.expect(session)
    late.check(session, [claimed])
    assert held.status() is JobState.RUNNING

    stray = noop.enqueue()
    claim_one(session)
    late.check(session, [claimed])
    assert stray.status() is JobState.RUNNING, "it is left until its lease expires"


def test_direct_connection_needs_no_late_check(noop, broker_database, monkeypatch):
    monkeypatch.setattr(recovery, "_LATE_SECONDS", (0,))
    direct = open_session(WorkerOptions(parse_queues("default")))
    try:
        stray = noop.enqueue()
        claim_one(direct)
        late = LateCommitRecovery()
        late.expect(direct)
        late.check(direct, [])
        assert stray.status() is JobState.RUNNING
    finally:
        direct.end("test")
