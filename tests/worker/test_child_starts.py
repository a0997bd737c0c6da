"""A child process commits the start of each at-most-once job, on Django's connection."""

from contextlib import contextmanager, nullcontext
from unittest.mock import Mock

import psycopg
import pytest
from django.db import connection

from django_pgbroker.conf import get_settings
from django_pgbroker.models import Job
from django_pgbroker.store.claim import claim_jobs
from django_pgbroker.worker.handlers.link import Directory
from django_pgbroker.worker.pools.process import starts
from django_pgbroker.worker.pools.process.protocol import FrameReader, unpack_object
from django_pgbroker.worker.pools.process.spawner import make_child_config
from django_pgbroker.worker.pools.starts import StartRecorder
from tests.store.jobs import completed


@pytest.fixture
def claims(declare, gateway):
    job = declare("tests.once", at_most_once=True)(lambda: None)
    job.enqueue(), job.enqueue()
    [(queue_id, type_id)] = set(Job.objects.values_list("queue_id", "job_type_id"))
    return claim_jobs(
        gateway, queue_id=queue_id, job_type_ids=[type_id], batch=2, begin=0, lease_seconds=60, worker_id=1
    )


@pytest.fixture
def recorder(claims, gateway):
    """This thread is the child. The worker's recorder has ``gateway``."""

    def send(data):
        [(_, content)] = FrameReader().feed(data)
        token, successes = unpack_object(content)
        [claim] = [each for each in claims if each.lease_token == token]
        worker.record_for_child(claim, successes, lambda may_start: child.replies.put((token, may_start)))

    worker = StartRecorder(lambda: nullcontext(gateway), 60, {each.id: each for each in claims}.get, lambda _: None)
    child = starts.ChildStarts(make_child_config(Directory({}, {}), get_settings()), send)
    worker.start()
    yield child
    worker.stop()


@pytest.fixture(autouse=True)
def _wait_for_replies(monkeypatch):
    monkeypatch.setattr(starts, "_REPLY_SECONDS", 60)


@contextmanager
def without_privileges():
    connection.cursor().execute("set role pg_monitor")
    try:
        yield
    finally:
        connection.cursor().execute("reset role")


def read(claim):
    job = Job.objects.get(pk=claim.id)
    return job.started_at is not None, job.succeeded_token


def test_a_start_commits_with_the_previous_success(claims, recorder):
    first, second = claims
    assert recorder.record(first)
    assert (read(first), read(second)) == ((True, None), (False, None))

    recorder.add_result(first, completed(first))
    assert recorder.record(second)
    assert (read(first), read(second)) == ((True, first.lease_token), (True, None))


def test_a_job_whose_lease_was_lost_does_not_start(claims, recorder, rows):
    rows.run("update pgbroker.job set lease_token = lease_token + 1")
    assert not recorder.record(claims[0])


def test_the_worker_commits_for_a_session_that_cannot(claims, recorder):
    first, second = claims
    with without_privileges():
        assert recorder.record(first)
        recorder.add_result(first, completed(first))
        assert recorder.record(second)
    assert (read(first), read(second)) == ((True, first.lease_token), (True, None))


def test_neither_a_lost_lease_nor_a_late_reply_lets_a_job_start(claims, recorder, rows):
    rows.run("update pgbroker.job set lease_token = lease_token + 1")
    recorder.replies.put((claims[1].lease_token, True))
    with without_privileges():
        assert not recorder.record(claims[0])
    assert read(claims[0]) == (False, None)


def test_a_job_does_not_start_without_a_reply(claims, monkeypatch, caplog):
    monkeypatch.setattr(starts, "_REPLY_SECONDS", 0)
    with without_privileges():
        assert not starts.ChildStarts(make_child_config(Directory({}, {}), get_settings()), Mock()).record(claims[0])
    assert "worker.starts_not_recorded" in caplog.text


def test_a_closed_connection_is_replaced(claims, recorder, rows):
    assert recorder.record(claims[0])
    rows.run("select pg_terminate_backend(%s::int, 10000)", connection.connection.info.backend_pid)
    assert recorder.record(claims[1])


def test_a_job_does_not_start_during_an_outage(claims, recorder, monkeypatch, caplog):
    fail = Mock(side_effect=psycopg.OperationalError("the server is gone"))
    monkeypatch.setattr(starts, "record_starts", fail)
    monkeypatch.setattr("django_pgbroker.worker.pools.starts.record_starts", fail)
    assert not recorder.record(claims[0])
    assert "worker.starts_not_recorded" in caplog.text
