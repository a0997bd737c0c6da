"""Factories that create rows directly through the ORM, bypassing the package's SQL statements."""

from datetime import timedelta
from typing import Any

import factory
from django.utils import timezone
from factory.django import DjangoModelFactory

from django_pgbroker import models
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.enqueue import insert_jobs


def insert_job(gateway, spec, arguments):
    """Insert one job without the pipeline's checks."""
    [job_id] = insert_jobs(gateway, [NewJob(spec, arguments, None, gateway.alias)])
    return job_id


def _ago(**span: Any) -> factory.LazyFunction:
    return factory.LazyFunction(lambda: timezone.now() - timedelta(**span))


class TenantFactory(DjangoModelFactory):
    name = "default"

    class Meta:
        model = models.Tenant
        django_get_or_create = ("name",)


class QueueFactory(DjangoModelFactory):
    name = "default"

    class Meta:
        model = models.Queue
        django_get_or_create = ("name",)


class JobTypeFactory(DjangoModelFactory):
    name = "shop.send_receipt"

    class Meta:
        model = models.JobType
        django_get_or_create = ("name",)


class BreakerFactory(DjangoModelFactory):
    """A closed breaker of a job type."""

    class Meta:
        model = models.Breaker

    name = factory.Sequence(lambda number: f"type:tests.guarded_{number}")
    failure_count = 5
    failure_share = 0.5
    window_seconds = 60.0
    open_seconds = 60.0
    probe_count = 1


class LimitFactory(DjangoModelFactory):
    """An operator's concurrency limit for every tenant."""

    class Meta:
        model = models.Limit

    name = "tenant:*"
    kind = 1
    scope = 3
    target_id = 0
    maximum = 5
    overridden_at = _ago(minutes=1)
    overridden_by = "ada"


class WorkerFactory(DjangoModelFactory):
    name = factory.Sequence("worker-{}".format)
    hostname = "host"
    process_id = 4711
    version = "0.1.0"
    queues = factory.LazyFunction(lambda: ["default"])
    concurrency = 10
    heartbeat_seconds = 12.0

    class Meta:
        model = models.Worker


class JobPayloadFactory(DjangoModelFactory):
    job = factory.SubFactory("tests.factories.JobFactory", payload=None)
    arguments = factory.LazyFunction(lambda: {"order_id": 7})

    class Meta:
        model = models.JobPayload


class JobFactory(DjangoModelFactory):
    """A pending job with its payload. Traits such as ``running=True`` select other states."""

    tenant = factory.SubFactory(TenantFactory)
    queue = factory.SubFactory(QueueFactory)
    job_type = factory.SubFactory(JobTypeFactory)
    created_at = _ago(minutes=1)
    available_at = factory.SelfAttribute("created_at")
    claim_order = factory.LazyAttribute(
        lambda job: job.available_at - timedelta(seconds=job.priority * job.queue.ageing_seconds)
    )
    state = JobState.PENDING
    priority = 0
    payload = factory.RelatedFactory(JobPayloadFactory, factory_related_name="job")

    class Meta:
        model = models.Job
        skip_postgeneration_save = True

    class Params:
        running = factory.Trait(
            state=JobState.RUNNING,
            attempt=1,
            worker=factory.SubFactory(WorkerFactory),
            lease_token=factory.Sequence(lambda number: 1_000_000 + number),
            leased_at=_ago(seconds=1),
            lease_expires_at=_ago(seconds=-59),
        )
        lease_expired = factory.Trait(running=True, leased_at=_ago(seconds=90), lease_expires_at=_ago(seconds=30))
        scheduled = factory.Trait(state=JobState.SCHEDULED, available_at=_ago(hours=-1))
        due = factory.Trait(state=JobState.SCHEDULED, available_at=_ago(seconds=1))
        expired = factory.Trait(expires_at=_ago(seconds=1))


class JobProgressFactory(DjangoModelFactory):
    """Progress that a running job reported a few seconds ago."""

    job = factory.SubFactory(JobFactory, running=True, is_tracked=True)
    lease_token = factory.SelfAttribute("job.lease_token")
    done = 420
    total = 1000
    stage = "load"
    updated_at = _ago(seconds=5)

    class Meta:
        model = models.JobProgress


class JobStepFactory(DjangoModelFactory):
    """A finished step of a job. The step with the empty name stores the job's cursor."""

    name = factory.Sequence("step {}".format)
    lease_token = 1
    result = factory.LazyFunction(lambda: {"rows": 7})
    finished_at = _ago(minutes=3)

    class Meta:
        model = models.JobStep


class JobLogFactory(DjangoModelFactory):
    """A log record. ``is_stack=True`` makes a stack."""

    tenant = factory.SubFactory(TenantFactory)
    is_stack = False
    lease_token = attempt = number = 1
    logged_at = _ago(minutes=3)
    level = "INFO"
    source = "shop.jobs"
    message = "Sending the receipt."

    class Meta:
        model = models.JobLog


class ArchivedJobFactory(DjangoModelFactory):
    """A completed job; ``dead=True`` makes a dead letter."""

    id = factory.Sequence(lambda number: 2_000_000 + number)
    tenant = factory.SubFactory(TenantFactory)
    queue = factory.SubFactory(QueueFactory)
    job_type = factory.SubFactory(JobTypeFactory)
    created_at = _ago(minutes=2)
    available_at = factory.SelfAttribute("created_at")
    finished_at = _ago(minutes=1)
    state = JobState.COMPLETED
    priority = 0
    attempt = 1
    max_attempts = 3
    deaths = 0
    interruptions = 0
    version = 1
    arguments = factory.LazyFunction(lambda: {"order_id": 7})

    class Meta:
        model = models.ArchivedJob

    class Params:
        dead = factory.Trait(
            state=JobState.DEAD,
            attempt=3,
            error_class="ValueError",
            error_message="no such order",
            fingerprint=42,
        )


class AuditEntryFactory(DjangoModelFactory):
    """An operator's action on a job a minute ago."""

    occurred_at = _ago(minutes=1)
    actor = "ada"
    source = "command"
    action = "job.set_priority"
    target = factory.LazyFunction(lambda: {"jobs": [7]})
    reason = "it cannot wait"
    before = factory.LazyFunction(lambda: {"priority": 0})
    after = factory.LazyFunction(lambda: {"priority": 7})

    class Meta:
        model = models.AuditEntry


class ExecutionFactory(DjangoModelFactory):
    """A completed claim; ``failed=True`` gives it an error."""

    lease_token = factory.Sequence(lambda number: 3_000_000 + number)
    job_id = factory.Sequence(lambda number: 2_000_000 + number)
    tenant = factory.SubFactory(TenantFactory)
    queue = factory.SubFactory(QueueFactory)
    job_type = factory.SubFactory(JobTypeFactory)
    worker = factory.SubFactory(WorkerFactory)
    leased_at = _ago(seconds=61)
    finished_at = _ago(seconds=60)
    run_microseconds = 900_000
    attempt = 1
    outcome = Outcome.COMPLETED

    class Meta:
        model = models.Execution

    class Params:
        failed = factory.Trait(
            outcome=Outcome.FAILED,
            error_class="ValueError",
            error_message="no such order",
            traceback="Traceback (most recent call last):\nValueError: no such order",
            fingerprint=42,
        )


class ErrorGroupFactory(DjangoModelFactory):
    """An error group that was seen three times, most recently a minute ago."""

    fingerprint = factory.Sequence(lambda number: 5_000_000 + number)
    error_class = "shop.payments.CardRefused"
    message = "the bank refused card 7"
    traceback = 'Traceback (most recent call last):\n  File "payments.py", line 7, in charge\nCardRefused: refused'
    sampled_at = factory.SelfAttribute("last_seen_at")
    first_seen_at = _ago(days=1)
    last_seen_at = _ago(minutes=1)
    last_job_id = 2_000_000
    seen_count = 3
    dead_count = 0

    class Meta:
        model = models.ErrorGroup


class ErrorGroupMemberFactory(DjangoModelFactory):
    """An error group's counts for one tenant, queue and job type."""

    fingerprint = factory.Sequence(lambda number: 5_000_000 + number)
    tenant = factory.SubFactory(TenantFactory)
    queue = factory.SubFactory(QueueFactory)
    job_type = factory.SubFactory(JobTypeFactory)
    last_seen_at = _ago(minutes=1)
    seen_count = 3

    class Meta:
        model = models.ErrorGroupMember


class RunGroupFactory(DjangoModelFactory):
    """A sealed run group in the open state. Pass ``unsealed=True`` to leave it unsealed."""

    tenant = factory.SubFactory(TenantFactory)
    name = factory.Sequence("nightly {}".format)
    created_at = _ago(minutes=10)
    sealed_at = _ago(minutes=9)

    class Meta:
        model = models.RunGroup

    class Params:
        unsealed = factory.Trait(sealed_at=None)


class JobDependencyFactory(DjangoModelFactory):
    """A dependency. Pass ``job_id`` and the target."""

    tenant = factory.SubFactory(TenantFactory)

    class Meta:
        model = models.JobDependency


class JobNameFactory(DjangoModelFactory):
    """A job's name within its run group, or its key if no group is given."""

    tenant = factory.SubFactory(TenantFactory)
    name = factory.Sequence("step {}".format)

    class Meta:
        model = models.JobName


class ScheduleFactory(DjangoModelFactory):
    """A manually created schedule that sends a receipt every day at 07:00 in Berlin."""

    tenant = factory.SubFactory(TenantFactory)
    name = factory.Sequence("schedule {}".format)
    definition = factory.LazyFunction(
        lambda: read_schedule(
            {"job": "shop.send_receipt", "arguments": {"order_id": 7}, "cron": "0 7 * * *", "tz": "Europe/Berlin"}
        ).as_json()
    )
    created_at = _ago(days=100)
    counts_from = _ago(minutes=5)
    next_run_at = _ago(hours=-3)
    wake_at = factory.SelfAttribute("next_run_at")
    created_by = "ada"

    class Meta:
        model = models.Schedule


class ScheduleRunFactory(DjangoModelFactory):
    """An occurrence whose job no longer exists."""

    schedule = factory.SubFactory(ScheduleFactory)
    scheduled_for = _ago(hours=2)
    created_at = _ago(hours=2)
    job_id = 4_711

    class Meta:
        model = models.ScheduleRun


class SignalFactory(DjangoModelFactory):
    """A signal that was sent a minute ago."""

    tenant = factory.SubFactory(TenantFactory)
    name = factory.Sequence("signal {}".format)
    sent_at = _ago(minutes=1)
    sent_by = "ada"

    class Meta:
        model = models.Signal
