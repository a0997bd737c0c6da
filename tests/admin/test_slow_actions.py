"""Admin actions leave slow work to background jobs, and don't wait for long transactions."""

import re

import pytest
from django.db import connection
from django.db.models import F

from django_pgbroker import JobHandle, JobState, pause_queue, quarantine_error, resume_queue
from django_pgbroker.domain.states import ParkedReason
from django_pgbroker.maintenance.queues import QueueReorderer
from django_pgbroker.models import Job, Queue, Worker
from django_pgbroker.operations import databases
from django_pgbroker.operations.actions import queues
from tests import factories
from tests.admin.pages import levels_of, list_url
from tests.maintenance.connections import gateway, rows
from tests.maintenance.waiting import wait_until
from tests.operations.job_actions.bulk_rows import add_waiting_jobs
from tests.worker.handlers import gate
from tests.worker.workers import quick_settings, start

__all__ = ["gate", "gateway", "quick_settings", "rows", "start"]

pytestmark = [pytest.mark.usefixtures("broker_database"), pytest.mark.slow, pytest.mark.oldest]

BACKLOG = Job.objects.filter(job_type__name="tests.backlog")
OUT_OF_ORDER = BACKLOG.exclude(claim_order=F("available_at"))


@pytest.fixture(autouse=True, params=[False, True], ids=["autocommit", "atomic requests"])
def atomic_requests(request, monkeypatch):
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", request.param)


@pytest.fixture
def queue(rows):
    """The default queue, with old jobs of a type that no worker runs."""
    add_waiting_jobs(rows, 1_200)
    Job.objects.update(job_type_id=rows.job_type("tests.backlog"), claim_order="2020-01-01T00:00Z")
    return Queue.objects.get(name="default")


def act(operator, model, pk, action, **values):
    """Return the background job that the result links to."""
    response = operator.post(f"{list_url(model)}{pk}/{action}/", {"confirmed": "1", **values}, follow=True)
    [job_id] = re.findall(r"/job/(\d+)/", " ".join(map(str, response.context["messages"])))
    return JobHandle(int(job_id))


def test_the_reorder_job_is_ahead_of_the_backlog(operator, queue, start):
    job = act(operator, "queue", queue.pk, "set", ageing_seconds=0)

    assert (Queue.objects.get(pk=queue.pk).ageing_seconds, OUT_OF_ORDER.count()) == (0, 1_200)
    assert Job.objects.earliest("claim_order").pk == job.id
    start()
    assert job.wait(60) == {"reordered": 1_200}
    assert not OUT_OF_ORDER.exists()


def test_the_job_avoids_a_paused_default_queue(operator, queue, start):
    pause_queue("default", actor="ada")
    start("default,mail")
    wait_until(Worker.objects.exists, "the worker has registered")

    assert act(operator, "queue", queue.pk, "set", ageing_seconds=0).wait(60) == {"reordered": 1_200}


def test_maintenance_reorders_when_the_only_queue_is_paused(operator, queue, gateway, start):
    pause_queue("default", actor="ada")
    job, task = act(operator, "queue", queue.pk, "set", ageing_seconds=0), QueueReorderer()
    while task.tick(gateway, 500).has_more:
        pass

    assert not OUT_OF_ORDER.exists()
    assert Job.objects.earliest("claim_order").pk == job.id
    resume_queue("default", actor="ada")
    start()
    assert job.wait(60) == {"reordered": 0}


def test_reorder_job_snoozes_when_rows_are_locked(operator, queue, gateway, start, monkeypatch):
    monkeypatch.setattr(queues, "_PASS_WAIT_SECONDS", (0,))
    with gateway.connection.transaction():
        gateway.connection.execute("select from pgbroker.job limit 1 for update")
        job = act(operator, "queue", queue.pk, "set", ageing_seconds=0)
        start()
        wait_until(lambda: job.status() is JobState.SCHEDULED, "the job snoozes")

    assert OUT_OF_ORDER.count() == 1


@pytest.mark.parametrize("is_quarantined_again", [False, True])
def test_a_large_release_continues_in_the_background(operator, queue, start, is_quarantined_again):
    group = factories.ErrorGroupFactory()
    quarantine_error(group.pk, actor="ada")
    Job.objects.update(state=JobState.PARKED, parked_reason=ParkedReason.QUARANTINE, parked_on=-group.pk)
    parked = BACKLOG.filter(state=JobState.PARKED)

    job = act(operator, "errorgroup", group.pk, "release")
    assert parked.count() == 200
    if is_quarantined_again:
        quarantine_error(group.pk, actor="ada")
    start()
    job.wait(60)

    assert parked.count() == (200 if is_quarantined_again else 0)


@pytest.mark.parametrize(("model", "action"), [("queue", "pause"), ("queue", "set"), ("job", "cancel")])
def test_action_times_out_on_a_locked_row(operator, gateway, monkeypatch, model, action):
    monkeypatch.setattr(databases, "_REQUEST_LOCK_TIMEOUT_MILLISECONDS", 50)
    monkeypatch.setattr("django_pgbroker.operations.actions.job_batch._LOCK_TIMEOUT_MILLISECONDS", 50)
    job = factories.JobFactory()
    url = f"{list_url(model)}{job.pk if model == 'job' else job.queue_id}/{action}/"
    values = {"confirmed": "1", "reason": "test", "ageing_seconds": 0, "_submission": "t"}
    with gateway.connection.transaction():
        gateway.connection.execute("select from pgbroker.queue, pgbroker.job for update")
        assert operator.post(url, values).context["form"].non_field_errors()

    assert "success" in levels_of(operator.post(url, values, follow=True))
