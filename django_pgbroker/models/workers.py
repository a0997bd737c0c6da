"""The registered worker processes."""

from django.db import models
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.domain.states import JobState
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.fields import UTCDateTimeField
from django_pgbroker.models.identifiers import IdentifierList
from django_pgbroker.models.managers import IS_LIVE, BrokerManager, WorkerQuerySet


class Worker(models.Model):
    """A worker process, with its heartbeat and the control commands that were sent to it.

    ``ordered_concurrency`` is the concurrency that an operator has requested, if any.
    """

    id = models.BigAutoField(primary_key=True)
    name = models.TextField(_("name"))
    registration = models.UUIDField(null=True, blank=True)
    hostname = models.TextField()
    process_id = models.IntegerField()
    version = models.TextField()
    queues = models.JSONField()
    job_type_ids = IdentifierList(default=list)
    concurrency = models.IntegerField()
    running_count = models.IntegerField(default=0)
    started_at = UTCDateTimeField(db_default=Clock())
    heartbeat_at = UTCDateTimeField(db_default=Clock())
    heartbeat_seconds = models.FloatField()
    clock_skew_seconds = models.FloatField(null=True, blank=True)
    ordered_concurrency = models.IntegerField(null=True, blank=True)
    paused_queues = models.JSONField(default=list)
    drain_requested_at = UTCDateTimeField(null=True, blank=True)
    stop_requested_at = UTCDateTimeField(null=True, blank=True)
    draining_at = UTCDateTimeField(null=True, blank=True)
    stopped_at = UTCDateTimeField(null=True, blank=True)
    stop_reason = models.TextField(null=True, blank=True)
    reclaimed_at = UTCDateTimeField(null=True, blank=True)
    claim_p99_seconds = models.FloatField(null=True, blank=True)
    stack_tokens = IdentifierList(null=True, blank=True)
    full_executors = models.JSONField(null=True, blank=True)
    is_celery = models.BooleanField(db_default=False)
    at_most_once_type_ids = IdentifierList(null=True, blank=True)
    maintenance_group = models.BigIntegerField(null=True, blank=True)
    maintains_until = UTCDateTimeField(null=True, blank=True)
    wake_groups = IdentifierList(null=True, blank=True)
    delayed_at = UTCDateTimeField(null=True, blank=True)

    objects = BrokerManager.from_queryset(WorkerQuerySet)()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."worker"'
        permissions = permissions_of("worker")
        verbose_name = _("worker")
        verbose_name_plural = _("workers")

    def __str__(self) -> str:
        return self.name


#: Claimed jobs that no worker is running any more. They keep their state until maintenance reclaims them.
AWAITS_RECOVERY = models.Q(state=JobState.RUNNING) & (
    models.Q(lease_expires_at__lt=Clock())
    | models.Q(worker_id__isnull=False, worker_id__in=models.QuerySet(Worker).exclude(IS_LIVE).order_by().values("pk"))
)
