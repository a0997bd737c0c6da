"""Finished jobs, their attempts and logs, and the audit log."""

from django.db import models
from django.utils.translation import gettext
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.states import FINISHED_STATES, JobState, Outcome
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.fields import StoredValueField, UTCDateTimeField, foreign_key
from django_pgbroker.models.jobs import PayloadFields
from django_pgbroker.models.managers import ArchivedJobQuerySet, BrokerManager, ExecutionQuerySet
from django_pgbroker.models.state_labels import state_label


class ArchivedJob(PayloadFields):
    """A finished job with its payload and its result or error.

    The partitioned table's key is ``(id, state, finished_at)``, but ``id`` alone is unique because a job is archived
    once. A lookup by ID probes every partition, so also filter on ``finished_at`` when you read many rows.

    If a failed dependency cancelled the job, ``culprit_id`` is the ID of the job that was the root cause.
    """

    id = models.BigIntegerField(primary_key=True)
    tenant = foreign_key("Tenant")
    queue = foreign_key("Queue", verbose_name=_("queue"))
    job_type = foreign_key("JobType", verbose_name="job type")
    run_group = foreign_key("RunGroup", null=True, blank=True)
    created_at = UTCDateTimeField()
    available_at = UTCDateTimeField()
    finished_at = UTCDateTimeField()
    fingerprint = models.BigIntegerField(null=True, blank=True)
    state = models.SmallIntegerField(choices=[(state.value, state.label) for state in sorted(FINISHED_STATES)])
    priority = models.SmallIntegerField()
    attempt = models.SmallIntegerField()
    max_attempts = models.SmallIntegerField()
    deaths = models.SmallIntegerField()
    interruptions = models.SmallIntegerField()
    result = StoredValueField(null=True, blank=True)
    reason = models.TextField(null=True, blank=True)
    error_class = models.TextField(null=True, blank=True)
    error_message = models.TextField(null=True, blank=True)
    progress = models.JSONField(null=True, blank=True)
    timeout_seconds = models.IntegerField(null=True, blank=True)
    culprit_id = models.BigIntegerField(null=True, blank=True)

    objects = BrokerManager.from_queryset(ArchivedJobQuerySet)()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."archived_job"'
        verbose_name = _("archived job")
        verbose_name_plural = _("archived jobs")

    def __str__(self) -> str:
        return gettext("job %(id)s (%(state)s)") % {"id": self.pk, "state": state_label(JobState(self.state).label)}


class DeadLetterManager(BrokerManager.from_queryset(ArchivedJobQuerySet)):  # type: ignore[misc]
    """Filters on the dead state, so that every query only reads the partition for dead letters."""

    def get_queryset(self) -> ArchivedJobQuerySet:
        return super().get_queryset().filter(state=JobState.DEAD)  # type: ignore[no-any-return]


class DeadLetter(ArchivedJob):
    """An archived job that exhausted its attempts or raised an error that can't be retried."""

    objects = DeadLetterManager()  # type: ignore[misc]

    class Meta:
        proxy = True
        verbose_name = _("dead letter")
        verbose_name_plural = _("dead letters")


class Execution(models.Model):
    """One finished claim of a job. The table is append-only.

    The partitioned table's key is ``(job_id, lease_token, finished_at)``. A token identifies one claim, so it is the
    model's primary key. The index starts with ``job_id``, so always filter with ``for_job()`` first.
    """

    lease_token = models.BigIntegerField(primary_key=True)
    job_id = models.BigIntegerField()
    tenant = foreign_key("Tenant")
    queue = foreign_key("Queue")
    job_type = foreign_key("JobType", verbose_name="job type")
    worker = foreign_key("Worker", null=True, blank=True)
    leased_at = UTCDateTimeField()
    finished_at = UTCDateTimeField()
    run_microseconds = models.BigIntegerField(null=True, blank=True)
    fingerprint = models.BigIntegerField(null=True, blank=True)
    attempt = models.SmallIntegerField(_("attempt"))
    outcome = models.SmallIntegerField(
        choices=[(outcome.value, outcome.label) for outcome in Outcome if outcome is not Outcome.RELEASED]
    )
    reason = models.TextField(null=True, blank=True)
    error_class = models.TextField(null=True, blank=True)
    error_message = models.TextField(null=True, blank=True)
    traceback = models.TextField(null=True, blank=True)

    objects = BrokerManager.from_queryset(ExecutionQuerySet)()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."execution"'
        verbose_name = _("execution")
        verbose_name_plural = _("executions")

    def __str__(self) -> str:
        return gettext("attempt %(number)s of job %(id)s (%(outcome)s)") % {
            "number": self.attempt,
            "id": self.job_id,
            "outcome": state_label(Outcome(self.outcome).label),
        }


class JobLog(models.Model):
    """A log record of an attempt, or a stack of its handler.

    Attributes:
        number: Counts the attempt's records, or its stacks, from 1. A gap means that records were dropped.
        source: The logger's name, or why the stack was taken.
    """

    pk = models.CompositePrimaryKey("job_id", "is_stack", "lease_token", "number")
    job_id = models.BigIntegerField()
    is_stack = models.BooleanField()
    lease_token = models.BigIntegerField()
    number = models.BigIntegerField()
    tenant = foreign_key("Tenant")
    logged_at = UTCDateTimeField()
    attempt = models.SmallIntegerField()
    level = models.TextField()
    source = models.TextField()
    message = models.TextField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_log"'
        default_permissions = ()

    def __str__(self) -> str:
        return f"line {self.number} of job {self.job_id}"


class AuditEntry(models.Model):
    """An operator's action from the admin, a command or code. It is written in the action's transaction."""

    id = models.BigAutoField(primary_key=True)
    occurred_at = UTCDateTimeField(db_default=Clock())
    tenant = foreign_key("Tenant", null=True, blank=True)
    actor = models.TextField(_("actor"))
    source = models.TextField()
    action = models.TextField(_("action"))
    target = models.JSONField(default=dict)
    reason = models.TextField(_("reason"), null=True, blank=True)
    before = models.JSONField(null=True, blank=True)
    after = models.JSONField(null=True, blank=True)
    count = models.BigIntegerField(_("count"), default=1)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."audit_entry"'
        verbose_name = _("audit entry")
        verbose_name_plural = _("audit entries")

    def __str__(self) -> str:
        return gettext("%(action)s by %(actor)s") % {"action": self.action, "actor": self.actor}


class RetentionPass(models.Model):
    """The progress of retention through one partition. Deleting the row only makes maintenance read it again."""

    name = models.TextField(primary_key=True)
    policy = models.TextField()
    started_at = UTCDateTimeField()
    after_id = models.BigIntegerField(null=True)
    has_skipped = models.BooleanField()
    progress = models.JSONField(null=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."retention_pass"'

    def __str__(self) -> str:
        return self.name
