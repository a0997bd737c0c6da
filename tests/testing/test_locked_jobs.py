"""Another connection of a transactional test locks a job while run_jobs() records its outcome."""

from contextlib import closing

import pytest
from django.db import connection

from django_pgbroker import JobState, job
from django_pgbroker.testing import run_jobs
from django_pgbroker.testing.database import SharedGateway
from tests.testing.support import write, written


@pytest.fixture
def other(transactional_db):
    with closing(connection.get_new_connection(connection.get_connection_params())) as other:
        yield other


@pytest.fixture
def locked(other):
    @job("t.locked")
    def locked(ctx):
        ctx.progress(3, 3)
        other.execute("select from pgbroker.job where id = %s for no key update", [ctx.id])

    return locked


def test_a_lock_that_ends_meanwhile_does_not_stop_a_workflow(other, locked, monkeypatch):
    send = SharedGateway.send

    def send_and_unlock(self, name, params=None):
        cursor = send(self, name, params)
        if name == "record_progress":
            other.commit()
        return cursor

    monkeypatch.setattr(SharedGateway, "send", send_and_unlock)
    handle = locked.enqueue()
    job("t.next")(write).using(depends_on=[handle]).enqueue("next")
    run_jobs()

    assert (handle.status(), written()) == (JobState.COMPLETED, ["next"])
    assert handle.progress().done == 3


def test_run_jobs_does_not_wait_for_a_lock(locked):
    handle = locked.enqueue()
    assert [each.id for each in run_jobs()] == [handle.id]
