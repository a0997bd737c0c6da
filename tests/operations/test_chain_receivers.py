"""Outside a transaction, a chain commits together with what the receivers of ``job_enqueued`` write."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest
from django.contrib.auth.models import Group
from django.db import IntegrityError, connection

from django_pgbroker import chain
from django_pgbroker.models import Job
from django_pgbroker.signals import job_enqueued
from tests.worker.handlers import declare

__all__ = ["declare"]


@pytest.fixture
def enqueue_with(broker_database, declare):
    def enqueue_with(receiver):
        step = declare("t.step")(lambda: None)
        job_enqueued.connect(receiver)
        try:
            chain(step.s(), step.s()).enqueue()
        finally:
            job_enqueued.disconnect(receiver)

    return enqueue_with


def count_jobs():
    with closing(connection):
        return Job.objects.count()


def test_no_worker_sees_the_first_job_before_the_receivers_rows(enqueue_with):
    visible = []

    def record(job_id, **_):
        with ThreadPoolExecutor() as other:
            visible.append(other.submit(count_jobs).result())
        Group.objects.create(name=job_id)

    enqueue_with(record)

    assert (visible, Job.objects.count(), Group.objects.count()) == ([0, 0], 2, 2)


@pytest.mark.parametrize(
    "receiver",
    [
        lambda **_: Group.objects.create(name="taken"),
        lambda **_: connection.cursor().execute("insert into auth_group (name) values ('taken')"),
    ],
)
@pytest.mark.parametrize("catches", [False, True])
def test_a_receivers_failed_query_loses_no_job(enqueue_with, receiver, catches):
    def write(**_):
        with suppress(IntegrityError if catches else ()):
            receiver()

    enqueue_with(write)

    assert (Job.objects.count(), Group.objects.count()) == (2, 1)
