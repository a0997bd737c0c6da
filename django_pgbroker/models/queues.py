"""Queues and job types."""

from django.db import models
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.fields import UTCDateTimeField
from django_pgbroker.models.managers import BrokerManager


class Queue(models.Model):
    """A named queue. Its counts aren't live: maintenance sampled them at ``sampled_at``."""

    id = models.BigAutoField(primary_key=True)
    name = models.TextField(_("name"), unique=True)
    ageing_seconds = models.IntegerField(default=60)
    is_fair = models.BooleanField(default=False)
    celery_name = models.TextField(null=True, blank=True)
    paused_at = UTCDateTimeField(null=True, blank=True)
    paused_by = models.TextField(null=True, blank=True)
    pause_reason = models.TextField(null=True, blank=True)
    resume_at = UTCDateTimeField(null=True, blank=True)
    sampled_at = UTCDateTimeField(null=True, blank=True)
    pending_count = models.BigIntegerField(null=True, blank=True)
    scheduled_count = models.BigIntegerField(null=True, blank=True)
    blocked_count = models.BigIntegerField(null=True, blank=True)
    parked_count = models.BigIntegerField(null=True, blank=True)
    running_count = models.BigIntegerField(null=True, blank=True)
    oldest_pending_at = UTCDateTimeField(null=True, blank=True)
    created_at = UTCDateTimeField(db_default=Clock())

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."queue"'
        ordering = ("name",)
        permissions = permissions_of("queue")
        verbose_name = _("queue")
        verbose_name_plural = _("queues")

    def __str__(self) -> str:
        return self.name

    @property
    def is_paused(self) -> bool:
        """Whether jobs in this queue are kept from being claimed."""
        return self.paused_at is not None


class JobType(models.Model):
    """A job type name that was used to enqueue a job or registered by a process. The handler is in the registry."""

    id = models.BigAutoField(primary_key=True)
    name = models.TextField(unique=True)
    created_at = UTCDateTimeField(db_default=Clock())
    quarantined_at = UTCDateTimeField(null=True, blank=True)
    quarantined_by = models.TextField(null=True, blank=True)
    quarantine_reason = models.TextField(null=True, blank=True)
    death_count = models.IntegerField(default=0)
    deaths_since = UTCDateTimeField(null=True, blank=True)
    enqueue_rules = models.JSONField(null=True, blank=True)
    enqueue_defaults = models.JSONField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_type"'
        ordering = ("name",)
        permissions = permissions_of("job_type")
        verbose_name = _("job type")
        verbose_name_plural = _("job types")

    def __str__(self) -> str:
        return self.name

    @property
    def is_quarantined(self) -> bool:
        """Whether jobs of this type are kept from being claimed."""
        return self.quarantined_at is not None
