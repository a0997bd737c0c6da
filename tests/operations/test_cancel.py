"""``cancel_job()`` cancels a waiting job immediately, flags a running job and rejects a finished job."""

import pytest
from asgiref.sync import async_to_sync
from django.db import transaction

from django_pgbroker import (
    BrokerDatabaseError,
    CancelResult,
    InvalidOption,
    JobFailed,
    JobFinished,
    JobHandle,
    JobNotFound,
    JobState,
    cancel_job,
)
from django_pgbroker.models import ArchivedJob, AuditEntry, Job, JobPayload
from tests.factories import ArchivedJobFactory, JobFactory
from tests.messages import mentioning, mentions

WAITING = [JobState.PENDING, JobState.SCHEDULED, JobState.BLOCKED, JobState.PARKED]
FINISHED = [JobState.COMPLETED, JobState.CANCELLED, JobState.EXPIRED, JobState.DEAD]


@pytest.mark.django_db
@pytest.mark.parametrize("state", WAITING)
def test_waiting_job_is_cancelled_immediately_with_actor_and_reason(state):
    job = JobFactory(state=state, attempt=1)
    JobPayload.objects.update(arguments={"order_id": 7}, correlation_id="c-1")

    assert cancel_job(job.pk, actor="ada", reason="ordered twice", source="admin") is CancelResult.CANCELLED

    assert not Job.objects.exists()
    assert not JobPayload.objects.exists()
    archived = ArchivedJob.objects.get(pk=job.pk)
    assert (archived.state, archived.attempt) == (JobState.CANCELLED, 1)
    assert mentions(archived.reason, "ada", "ordered twice")
    assert (archived.arguments, archived.correlation_id) == ({"order_id": 7}, "c-1")
    entry = AuditEntry.objects.get()
    assert (entry.actor, entry.source, entry.action, entry.reason) == ("ada", "admin", "job.cancel", "ordered twice")
    assert (entry.target, entry.count, entry.after) == (
        {"jobs": [job.pk], "queues": [job.queue.name]},
        1,
        {"state": "cancelled"},
    )
    assert entry.before == {"state": JobState(state).label, "queue": job.queue.name, "priority": job.priority}
    with pytest.raises(JobFailed, match=mentioning("cancelled", "ada", "ordered twice")):
        JobHandle(job.pk).result()


@pytest.mark.django_db
def test_job_without_payload_can_be_cancelled():
    job = JobFactory(state=JobState.PENDING)
    JobPayload.objects.all().delete()
    assert cancel_job(job.pk, actor="ada") is CancelResult.CANCELLED
    assert mentions(ArchivedJob.objects.get().reason, "ada")


@pytest.mark.django_db
def test_running_job_keeps_running_and_records_first_cancel_request():
    job = JobFactory(state=JobState.RUNNING, lease_token=5)
    assert cancel_job(job.pk, actor="ada", reason="first") is CancelResult.REQUESTED
    assert cancel_job(job.pk, actor="grace", reason="second") is CancelResult.REQUESTED

    job.refresh_from_db()
    assert (job.state, job.lease_token) == (JobState.RUNNING, 5)
    assert job.cancel_requested_at is not None
    assert (job.cancel_requested_by, job.cancel_reason) == ("ada", "first")
    assert [entry.actor for entry in AuditEntry.objects.all()] == ["ada"]


@pytest.mark.django_db
@pytest.mark.parametrize("state", FINISHED)
def test_cancelling_finished_job_raises_and_changes_nothing(state):
    job = ArchivedJobFactory(state=state, reason="as it was")
    with pytest.raises(JobFinished, match=mentioning(state.label)):
        cancel_job(job.pk, actor="ada")
    assert ArchivedJob.objects.get(pk=job.pk).reason == "as it was"
    assert not AuditEntry.objects.exists()


@pytest.mark.django_db
def test_an_unknown_job_is_not_found():
    with pytest.raises(JobNotFound, match=mentioning(4711)):
        cancel_job(4711, actor="ada")


@pytest.mark.django_db
@pytest.mark.parametrize(
    "given",
    [{"actor": ""}, {"actor": "a\x00"}, {"actor": "ada", "reason": "x" * 201}, {"actor": "ada", "source": ""}],
)
def test_invalid_actor_reason_or_source_is_rejected(given):
    job = JobFactory(state=JobState.PENDING)
    with pytest.raises(InvalidOption):
        cancel_job(job.pk, **given)
    assert Job.objects.filter(pk=job.pk).exists()


@pytest.mark.django_db
@pytest.mark.parametrize("job_id", ["7", 7.5, 0, -1, 2**63, None, True])
def test_invalid_job_id_is_rejected(job_id):
    with pytest.raises(InvalidOption, match="job_id"):
        cancel_job(job_id, actor="ada")


@pytest.mark.django_db(transaction=True)
def test_cancel_rolls_back_with_callers_transaction(broker_database):
    job = JobFactory(state=JobState.PENDING)
    with transaction.atomic():
        assert cancel_job(job.pk, actor="ada") is CancelResult.CANCELLED
        transaction.set_rollback(True)
    assert Job.objects.get().state == JobState.PENDING
    assert not AuditEntry.objects.exists()


@pytest.mark.django_db(transaction=True)
def test_cancel_in_failed_transaction_raises_database_error(broker_database):
    job = JobFactory(state=JobState.PENDING)
    with transaction.atomic():
        transaction.set_rollback(True)
        with pytest.raises(BrokerDatabaseError) as raised:
            cancel_job(job.pk, actor="ada")
        assert isinstance(raised.value.__cause__, transaction.TransactionManagementError)


@pytest.mark.django_db(transaction=True)
def test_a_handle_cancels_sync_and_async(broker_database):
    one, two = JobFactory(state=JobState.PENDING), JobFactory(state=JobState.SCHEDULED)
    assert JobHandle(one.pk).cancel(actor="ada", reason="why") is CancelResult.CANCELLED
    assert async_to_sync(JobHandle(two.pk).acancel)(actor="ada") is CancelResult.CANCELLED
    assert JobHandle(one.pk).status() is JobState.CANCELLED
