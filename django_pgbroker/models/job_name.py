"""Job names and keys."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment


class JobName(models.Model):
    """The name of a job within its run group, or, without a group, its key within its tenant."""

    id = models.BigAutoField(primary_key=True)
    tenant = link_to("Tenant")
    run_group = link_to("RunGroup", verbose_name="run group", null=True, blank=True)
    name = models.TextField()
    job_id = models.BigIntegerField()
    created_at = Moment(db_default=Clock())

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_name"'
        verbose_name = "job name"
        verbose_name_plural = "job names"

    def __str__(self) -> str:
        return self.name
