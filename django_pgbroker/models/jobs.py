"""Live jobs, with their payloads, progress, steps and tags."""

from django.db import models
from django.db.models.expressions import RawSQL
from django.utils.functional import cached_property
from django.utils.translation import gettext
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.states import LIVE_STATES, JobState, name_state
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.fields import StoredValueField, UTCDateTimeField, foreign_key
from django_pgbroker.models.identifiers import IdentifierList
from django_pgbroker.models.managers import BrokerManager, JobQuerySet
from django_pgbroker.models.never import TimestampOrNever
from django_pgbroker.models.state_labels import state_label

# A worker starts jobs in claim order, so its oldest claims fill the slots that were busy at its last heartbeat.
# The limit keeps this to one scan of the index job_running and one hash table per query.
_IN_BUSY_SLOTS = RawSQL(
    """
    select unnest(ids[:(select running_count from pgbroker.worker where worker.id = claims.worker_id)])
    from (
        select worker_id, array_agg(id order by started_at is null, leased_at, claim_order, id) as ids
        from (select * from pgbroker.job where state = 1 order by id limit 10000) as claimed
        group by worker_id
    ) as claims
    limit 10000
    """,
    (),
)

#: Claimed jobs that wait for a slot. ``started_at`` alone can't tell: for a job that was claimed without a free slot,
#: only the next heartbeat writes it. After a worker gets busier, running jobs can match until that heartbeat.
PREFETCHED = models.Q(state=JobState.RUNNING, started_at__isnull=True) & ~models.Q(pk__in=_IN_BUSY_SLOTS)

#: Show this wherever jobs are listed or counted as prefetched.
PREFETCHED_HELP = _(
    "A worker claims prefetched jobs just before it has a free slot. This is estimated from its last heartbeat, "
    "so they may already be running."
)


class Job(models.Model):
    """A job that hasn't finished. When it does, it becomes an :class:`ArchivedJob` with the same ID.

    Attributes:
        claim_order: The position in the queue: ``available_at``, moved earlier by the priority.
        parked_on: The key that a parked job waits for: a ``LimitKey`` ID, or a negated job type ID or fingerprint.
        unmet: The number of unsatisfied dependencies.
        lapses: How many times the job was lost with its worker, even if it hadn't started, or reclaimed as overdue.
        deaths: How many of those losses counted as an attempt, because the job was running alone.
        suspicion: The number of consecutive worker crashes during the job. A job with any is called a suspect.
        is_tracked: Whether it may have ``JobProgress`` or ``JobStep`` rows.
    """

    id = models.BigAutoField(primary_key=True)
    tenant = foreign_key("Tenant")
    queue = foreign_key("Queue", verbose_name=_("queue"))
    job_type = foreign_key("JobType", verbose_name="job type")
    created_at = UTCDateTimeField()
    available_at = UTCDateTimeField()
    claim_order = UTCDateTimeField()
    expires_at = TimestampOrNever(default=None, blank=True)
    deadline_at = UTCDateTimeField(null=True, blank=True)
    lease_token = models.BigIntegerField(null=True, blank=True)
    leased_at = UTCDateTimeField(null=True, blank=True)
    lease_expires_at = UTCDateTimeField(null=True, blank=True)
    started_at = UTCDateTimeField(null=True, blank=True)
    worker = foreign_key("Worker", null=True, blank=True)
    run_group = foreign_key("RunGroup", null=True, blank=True)
    sequence_id = models.BigIntegerField(null=True, blank=True)
    parked_on = models.BigIntegerField(null=True, blank=True)
    fair_tenant_id = models.BigIntegerField(null=True, blank=True)
    timeout_seconds = models.IntegerField(null=True, blank=True)
    unmet = models.IntegerField(default=0)
    state = models.SmallIntegerField(choices=[(state.value, state.label) for state in sorted(LIVE_STATES)])
    priority = models.SmallIntegerField(default=0)
    attempt = models.SmallIntegerField(default=0)
    max_attempts = models.SmallIntegerField(default=3)
    lapses = models.SmallIntegerField(default=0)
    deaths = models.SmallIntegerField(default=0)
    interruptions = models.SmallIntegerField(default=0)
    parked_reason = models.SmallIntegerField(null=True, blank=True)
    limit_ids = IdentifierList(null=True, blank=True)
    cancel_requested_at = UTCDateTimeField(null=True, blank=True)
    cancel_requested_by = models.TextField(null=True, blank=True)
    cancel_reason = models.TextField(null=True, blank=True)
    is_tracked = models.BooleanField(default=False)
    snoozes = models.SmallIntegerField(default=0)
    suspicion = models.SmallIntegerField(default=0)
    transaction_id = models.BigIntegerField(null=True, blank=True)
    succeeded_token = models.BigIntegerField(null=True, blank=True)
    snooze_cause = models.SmallIntegerField(null=True, blank=True)

    objects = BrokerManager.from_queryset(JobQuerySet)()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job"'
        permissions = permissions_of("job")
        verbose_name = _("job")
        verbose_name_plural = _("jobs")

    def __str__(self) -> str:
        return gettext("job %(id)s (%(state)s)") % {"id": self.pk, "state": state_label(name_state(self))}

    @cached_property
    def is_prefetched(self) -> bool:
        """Whether the job matches ``PREFETCHED``. In a list, use ``annotate(is_prefetched=PREFETCHED)``."""
        if self.state != JobState.RUNNING or self.started_at is not None:
            return False
        return Job.objects.using(self._state.db).filter(PREFETCHED, pk=self.pk).exists()


class PayloadFields(models.Model):
    """The payload columns that live and archived jobs share. See the SQL fragment ``kept_payload_columns``."""

    version = models.SmallIntegerField(default=1)
    arguments = StoredValueField()
    headers = models.JSONField(null=True, blank=True)
    correlation_id = models.TextField(null=True, blank=True)
    created_by = models.TextField(null=True, blank=True)

    class Meta:
        abstract = True


class JobPayload(PayloadFields):
    """The arguments and headers of a live job. They are in a separate table that is only read after the claim."""

    job = models.OneToOneField(
        "Job",
        on_delete=models.DO_NOTHING,
        db_constraint=False,
        primary_key=True,
        related_name="payload",
    )

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_payload"'
        verbose_name = "job payload"
        verbose_name_plural = "job payloads"

    def __str__(self) -> str:
        return f"payload of job {self.pk}"


class JobProgress(models.Model):
    """The last progress that a live job reported. Archiving copies it to ``ArchivedJob.progress``.

    It is in a separate table because it can change every second, unlike the job's row.
    """

    job = models.OneToOneField(
        "Job",
        on_delete=models.DO_NOTHING,
        db_constraint=False,
        primary_key=True,
        related_name="progress",
    )
    lease_token = models.BigIntegerField()
    done = models.FloatField()
    total = models.FloatField(null=True, blank=True)
    stage = models.TextField(null=True, blank=True)
    updated_at = UTCDateTimeField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_progress"'
        verbose_name = "job progress"
        verbose_name_plural = "job progress"

    def __str__(self) -> str:
        return f"progress of job {self.pk}"

    @property
    def reported(self) -> Progress:
        """The progress that the handler reported."""
        return Progress(self.done, self.total, self.stage)


class JobStep(models.Model):
    """A completed step of a live job or a dead letter. The row with an empty name stores the job's cursor.

    A name that starts with a tab stores the exception of a step whose failure the handler has handled.
    """

    pk = models.CompositePrimaryKey("job_id", "name")
    job_id = models.BigIntegerField()
    name = models.TextField(blank=True)
    lease_token = models.BigIntegerField()
    result = models.JSONField()
    result_types = models.JSONField(null=True, blank=True)
    finished_at = UTCDateTimeField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_step"'
        verbose_name = "job step"
        verbose_name_plural = "job steps"

    def __str__(self) -> str:
        return f"step {self.name!r} of job {self.job_id}" if self.name else f"cursor of job {self.job_id}"


class JobTag(models.Model):
    """One tag of a live or archived job. The tag of a model instance looks like ``shop.order:42``."""

    pk = models.CompositePrimaryKey("tag", "job_id")
    tag = models.TextField()
    job_id = models.BigIntegerField()
    tenant = foreign_key("Tenant")
    created_at = UTCDateTimeField(db_default=Clock())

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_tag"'

    def __str__(self) -> str:
        return self.tag


class Revocation(models.Model):
    """The ID or a stamp of a Celery task that must not start."""

    pk = models.CompositePrimaryKey("tenant_id", "key")
    tenant = foreign_key("Tenant")
    expires_at = UTCDateTimeField()
    key = models.TextField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."revocation"'

    def __str__(self) -> str:
        return self.key
