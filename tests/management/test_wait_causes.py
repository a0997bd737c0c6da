"""``pgbroker_jobs show`` and the job's page name the reasons why a job is waiting."""

from datetime import timedelta

import pytest
from django.utils import timezone

from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.sensitive import WAITING_FOR_KEY
from django_pgbroker.domain.states import WAITING_FOR_CONNECTION, WAITING_FOR_DEPLOY, JobState, Outcome, ParkedReason
from django_pgbroker.models import JobType, Queue
from django_pgbroker.operations.queries import wait_explanations
from django_pgbroker.operations.queries.wait_causes import WaitCause
from tests import factories
from tests.management.commands import jobs, run_suggested_commands
from tests.worker.handlers import declare

__all__ = ["declare"]

pytestmark = pytest.mark.django_db

LONG_AGO = timezone.now() - timedelta(hours=1)


def explain(job):
    return jobs("show", str(job.pk), "--json").json["waiting_because"]


def causes(job):
    return [each["cause"] for each in explain(job)]


def add_worker(job, **fields):
    return factories.WorkerFactory(**{"queues": {job.queue.name: 1}, "job_type_ids": [job.job_type_id], **fields})


@pytest.mark.parametrize(
    ("workers", "expected"),
    [
        ([], ["no_worker"]),
        ([{"queues": {"other": 1}}], ["no_worker"]),
        ([{"heartbeat_at": LONG_AGO}, {"stopped_at": LONG_AGO}, {"draining_at": LONG_AGO}], ["no_worker"]),
        ([{"job_type_ids": []}], ["unknown_type"]),
        ([{"job_type_ids": [], "queues": {"other": 1}}], ["no_worker", "unknown_type"]),
        ([{"job_type_ids": []}, {"queues": {"other": 1}}], ["type_not_served"]),
        ([{"paused_queues": ["exports"]}], ["workers_paused"]),
        ([{"running_count": 10}, {"paused_queues": ["exports"]}], ["workers_busy"]),
        ([{"running_count": 10}, {}], ["its_turn"]),
    ],
)
def test_a_pending_job_names_what_the_workers_lack(workers, expected):
    job = factories.JobFactory(queue__name="exports")
    for fields in workers:
        add_worker(job, **fields)

    assert causes(job) == expected


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"scheduled": True}, ["not_due"]),
        ({"scheduled": True, "attempt": 1}, ["retry_delay"]),
        ({"due": True, "attempt": 1}, ["retry_share"]),
        ({"state": JobState.BLOCKED, "unmet": 1}, ["dependencies"]),
        ({"state": JobState.PARKED, "parked_reason": ParkedReason.RATE, "parked_on": 1}, ["limit"]),
        ({"state": JobState.PARKED, "parked_reason": ParkedReason.QUARANTINE, "parked_on": -7}, ["quarantine"]),
        ({"expired": True}, ["expired"]),
        ({"suspicion": 1}, ["suspect"]),
        ({"payload__version": 2}, ["newer_version"]),
        ({"lease_expired": True}, ["lease_expired"]),
        ({"running": True}, []),
    ],
)
def test_a_job_with_a_worker_names_its_own_cause(declare, fields, expected):
    declare("shop.send_receipt")(lambda order_id: None)
    job = factories.JobFactory(**fields)
    add_worker(job)

    assert causes(job) == expected


@pytest.mark.parametrize(
    ("reason", "expected"),
    [(WAITING_FOR_KEY, "encryption_key"), (WAITING_FOR_DEPLOY, "deploy"), (WAITING_FOR_CONNECTION, "connection")],
)
def test_a_postponed_job_names_what_the_last_worker_lacked(reason, expected):
    job = factories.JobFactory(scheduled=True)
    add_worker(job)
    factories.ExecutionFactory(job_id=job.pk, outcome=Outcome.SNOOZED, reason=f"{reason}details")

    assert causes(job) == [expected]


def test_every_cause_is_listed_and_its_command_works():
    job = factories.JobFactory(queue__name="exports")
    add_worker(job)
    Queue.objects.update(paused_at=LONG_AGO)
    JobType.objects.update(quarantined_at=LONG_AGO)
    factories.BreakerFactory(queue=job.queue, state=BreakerState.OPEN)
    assert causes(job) == ["queue_paused", "breaker", "quarantine"]

    run_suggested_commands("\n".join(each["next_step"] or "" for each in explain(job)))
    assert causes(job) == ["breaker", "quarantine"]


def test_the_text_has_the_cause_and_the_command_to_start_a_worker():
    job = factories.JobFactory(scheduled=True, queue__name="exports")
    no_worker, not_due = explain(job)
    out = jobs("show", str(job.pk)).out

    assert no_worker["next_step"] == "manage.py pgbroker_worker --queues exports"
    assert all(text in out for text in (no_worker["message"], no_worker["next_step"], not_due["message"]))
    assert causes(factories.ArchivedJobFactory()) == []
    assert set(wait_explanations._TEXTS) == set(WaitCause)
