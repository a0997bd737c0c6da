"""The breakdown of error groups."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment


class ErrorGroupMember(models.Model):
    """An error group's counts for one tenant, queue and job type."""

    id = models.BigAutoField(primary_key=True)
    fingerprint = models.BigIntegerField()
    tenant = link_to("Tenant")
    queue = link_to("Queue")
    job_type = link_to("JobType", verbose_name="job type")
    last_seen_at = Moment()
    seen_count = models.BigIntegerField(default=0)
    dead_count = models.BigIntegerField(default=0)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."error_group_member"'
        verbose_name = "error group member"
        verbose_name_plural = "error group members"

    def __str__(self) -> str:
        return f"{self.seen_count} of {self.fingerprint:016x}"
