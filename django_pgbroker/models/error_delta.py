"""Pending updates of error groups."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment


class ErrorDelta(models.Model):
    """The errors from one acknowledgement or action, until maintenance adds them to their group."""

    id = models.BigAutoField(primary_key=True)
    fingerprint = models.BigIntegerField()
    tenant = link_to("Tenant")
    queue = link_to("Queue")
    job_type = link_to("JobType", verbose_name="job type")
    seen = models.BigIntegerField()
    died = models.BigIntegerField()
    occurred_at = Moment()
    job_id = models.BigIntegerField()
    lease_token = models.BigIntegerField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."error_delta"'
        verbose_name = "error count update"
        verbose_name_plural = "error count updates"

    def __str__(self) -> str:
        return f"{self.seen} of {self.fingerprint:016x}"
