"""Job types."""

from django.db import models
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.moment import Moment


class JobType(models.Model):
    """A job type name that was used to enqueue a job or registered by a process. The handler is in the registry."""

    id = models.BigAutoField(primary_key=True)
    name = models.TextField(unique=True)
    created_at = Moment(db_default=Clock())
    quarantined_at = Moment(null=True, blank=True)
    quarantined_by = models.TextField(null=True, blank=True)
    quarantine_reason = models.TextField(null=True, blank=True)
    death_count = models.IntegerField(default=0)
    deaths_since = Moment(null=True, blank=True)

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
