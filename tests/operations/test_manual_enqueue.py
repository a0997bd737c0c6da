"""Manual enqueueing with ``enqueue_manually()``: permissions, the recorded creator and the audit entry."""

import pytest
from django.contrib.auth import get_user_model
from django.contrib.auth.models import Permission
from django.db import transaction

from django_pgbroker import ActionRefused, InvalidArguments, InvalidOption, InvalidPayload, JobState, UnknownJobType
from django_pgbroker.domain.action_report import RefusalKind
from django_pgbroker.domain.errors import NotPermitted
from django_pgbroker.models import AuditEntry, Job, JobPayload
from django_pgbroker.operations.actions.bulk_job import BULK_JOB_TYPE
from django_pgbroker.operations.actions.jobs import clone_job, edit_job
from django_pgbroker.operations.enqueue.manual import enqueue_manually
from tests.factories import JobFactory, JobTypeFactory
from tests.messages import mentioning


@pytest.fixture
def clerk(db):
    return get_user_model().objects.create_user("clerk", is_staff=True)


def allow(user, codename):
    user.user_permissions.add(Permission.objects.get(codename=codename, content_type__app_label="django_pgbroker"))
    return get_user_model().objects.get(pk=user.pk)


@pytest.mark.django_db
def test_manual_enqueue_stores_options_creator_and_audit_entry(clerk):
    user = allow(clerk, "enqueue_job")

    handle = enqueue_manually(
        "tests.add", {"left": 1}, actor=user, reason="lost order", source="ui", priority=5, delay=60
    )

    job = Job.objects.get()
    assert (job.pk, job.state, job.priority) == (handle.id, JobState.SCHEDULED, 5)
    payload = JobPayload.objects.get()
    assert (payload.arguments, payload.created_by) == ({"left": 1}, "clerk")
    entry = AuditEntry.objects.get()
    assert (entry.actor, entry.source, entry.action, entry.reason) == ("clerk", "ui", "job.enqueue", "lost order")
    assert (entry.target, entry.count) == ({"jobs": [handle.id], "queues": ["default"]}, 1)
    assert entry.after == {"job_type": "tests.add", "queue": "default", "tenant": "default", "priority": 5}


@pytest.mark.django_db
def test_a_user_without_the_permission_enqueues_nothing(clerk):
    user = allow(clerk, "cancel_job")
    with pytest.raises(NotPermitted, match="enqueue_job"):
        enqueue_manually("tests.add", {"left": 1}, actor=user)
    assert not Job.objects.exists()
    assert not AuditEntry.objects.exists()


def refuse_notes(user, action, *, queue, tenant):
    return queue != "notes"


@pytest.mark.django_db
def test_permission_hook_receives_default_queue_of_job_type(clerk, settings):
    settings.PGBROKER = {"PERMISSION_HOOK": f"{__name__}.refuse_notes", "PRIORITY_LEVELS": {"backfill": -50}}
    user = allow(clerk, "enqueue_job")
    enqueue_manually("tests.add", {"left": 1}, actor=user)
    with pytest.raises(NotPermitted, match="'notes'"):
        enqueue_manually("tests.note", {"text": "x"}, actor=user)
    assert Job.objects.count() == 1


@pytest.mark.django_db
@pytest.mark.parametrize(
    ("given", "error"),
    [
        ({"job_type": "tests.unknown"}, UnknownJobType),
        ({"arguments": {}}, InvalidArguments),
        ({"arguments": ["left"]}, InvalidPayload),
        ({"priorty": 1}, InvalidOption),
        ({"created_by": "somebody else"}, InvalidOption),
        ({"actor": ""}, InvalidOption),
        ({"reason": "x" * 201}, InvalidOption),
    ],
)
def test_invalid_input_is_rejected_and_nothing_is_stored(given, error):
    asked = {"job_type": "tests.add", "arguments": {"left": 1}, "actor": "ada"} | given
    with pytest.raises(error):
        enqueue_manually(asked.pop("job_type"), asked.pop("arguments"), **asked)
    assert not Job.objects.exists()
    assert not AuditEntry.objects.exists()


@pytest.mark.django_db(transaction=True)
def test_job_and_audit_entry_roll_back_with_callers_transaction(broker_database):
    with transaction.atomic():
        enqueue_manually("tests.add", {"left": 1}, actor="ada")
        transaction.set_rollback(True)
    assert not Job.objects.exists()
    assert not AuditEntry.objects.exists()


@pytest.mark.django_db
def test_internal_jobs_cannot_be_enqueued_edited_or_cloned(clerk):
    """The arguments of a bulk action job name the actor that it runs as, which may be a trusted actor."""
    user = allow(allow(allow(clerk, "enqueue_job"), "edit_job"), "clone_job")
    own = JobFactory(job_type=JobTypeFactory(name=BULK_JOB_TYPE))
    before = JobPayload.objects.values().get()
    arguments = {
        "verb": "queue.purge", "chosen": {}, "options": {}, "cutoff": {}, "using": "default",
        "actor": {"name": "root", "source": "code", "reason": None, "user": None},
    }  # fmt: skip
    with pytest.raises(InvalidOption, match=mentioning(BULK_JOB_TYPE)):
        enqueue_manually(BULK_JOB_TYPE, arguments, actor=user)
    [refusal] = edit_job(own.pk, arguments, actor=user).refusals
    assert (refusal.job_id, refusal.kind) == (own.pk, RefusalKind.WRONG_STATE)
    for forge in (
        lambda: clone_job(own.pk, arguments=arguments, actor=user),
        lambda: clone_job(own.pk, actor=user),
    ):
        with pytest.raises(ActionRefused, match=mentioning(refusal.reason)):
            forge()
    assert JobPayload.objects.values().get() == before
    assert not AuditEntry.objects.exists()
