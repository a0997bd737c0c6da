"""Deduplication keys."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment


class JobKey(models.Model):
    """The hash of a unique, debounce or idempotency key, and the last job that took it. The key may be free again."""

    id = models.UUIDField(primary_key=True)
    tenant = link_to("Tenant", null=True, blank=True)
    job_id = models.BigIntegerField(null=True, blank=True)
    held_until = Moment()
    request = models.UUIDField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_key"'

    def __str__(self) -> str:
        return f"key of job {self.job_id}"
