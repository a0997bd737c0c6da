"""A child process commits the start of each at-most-once job, on Django's connection."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from django.db import connection

from django_pgbroker.models import Job
from django_pgbroker.store.claim import claim_jobs
from django_pgbroker.worker.pools.process.starts import ChildStarts
from tests.maintenance.waiting import wait_until


@pytest.fixture
def claims(declare, gateway):
    job = declare("tests.once", at_most_once=True)(lambda: None)
    job.enqueue(), job.enqueue()
    [(queue_id, type_id)] = set(Job.objects.values_list("queue_id", "job_type_id"))
    return claim_jobs(
        gateway, queue_id=queue_id, job_type_ids=[type_id], batch=2, begin=0, lease_seconds=60, worker_id=1
    )


@pytest.fixture
def recorder():
    return ChildStarts(60)


def read(claim):
    job = Job.objects.get(pk=claim.id)
    return job.started_at is not None, job.succeeded_token


def test_a_start_commits_with_the_previous_success(claims, recorder):
    first, second = claims
    assert recorder.record(first, connection)
    assert (read(first), read(second)) == ((True, None), (False, None))

    recorder.succeeded.append(first)
    assert recorder.record(second, connection)
    assert (read(first), read(second)) == ((True, first.lease_token), (True, None))


def test_a_job_whose_lease_was_lost_does_not_start(claims, recorder, rows):
    rows.run("update pgbroker.job set lease_token = lease_token + 1")
    assert not recorder.record(claims[0], connection)


def test_threads_that_commit_together_each_get_their_own_result(claims, recorder, rows):
    def record(claim):
        try:
            connection.ensure_connection()
            return recorder.record(claim, connection)
        finally:
            connection.close()

    rows.run("update pgbroker.job set lease_token = lease_token + 1000 where id = %s", claims[0].id)
    with ThreadPoolExecutor(2) as threads, recorder._committing:
        results = threads.map(record, claims)
        wait_until(lambda: len(recorder._waiting) == 2, "both wait")
    assert [*results] == [read(claim)[0] for claim in claims] == [False, True]
