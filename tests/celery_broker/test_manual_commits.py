"""Celery code with ``AUTOCOMMIT = False``."""

import pytest
from django.contrib.auth.models import Group
from django.db import connection, connections, transaction

from django_pgbroker import JobState
from django_pgbroker.models import ArchivedJob, Job
from tests.celery_broker.helpers import job_of
from tests.maintenance.waiting import wait_until
from tests.worker.handlers import gate
from tests.worker.timing import tolerate_late_heartbeats
from tests.worker.workers import start

__all__ = ["gate", "start", "tolerate_late_heartbeats"]


@pytest.fixture
def manual(app):
    connection.close()
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(connection.settings_dict, "AUTOCOMMIT", False)
        yield
        connection.close()


def test_a_task_only_joins_a_transaction_that_has_written(echo, manual):
    sent = [echo.delay()]
    Group.objects.count()
    sent.append(echo.delay())
    Group.objects.create(name="discarded")
    echo.delay()
    transaction.rollback()

    assert {job.pk for job in Job.objects.all()} == {job_of(each).id for each in sent}


@pytest.mark.parametrize("has_written", [False, True])
def test_revoke(echo, manual, has_written):
    result = echo.delay()
    if has_written:
        Group.objects.create(name="kept")
    result.revoke()
    transaction.commit()

    assert (result.state, job_of(result).status()) == ("REVOKED", JobState.CANCELLED)


def test_a_chain_continues(echo, start, monkeypatch):
    (echo.si(1) | echo.si(2)).delay()
    monkeypatch.setitem(connections.settings, "default", {**connection.settings_dict, "AUTOCOMMIT": False})
    start()

    wait_until(lambda: not Job.objects.exists(), "the jobs finish")
    assert [job.state for job in ArchivedJob.objects.all()] == [JobState.COMPLETED] * 2
