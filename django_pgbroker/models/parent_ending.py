"""Pending dependency updates."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.links import link_to


class ParentEnding(models.Model):
    """A finished job or run group whose dependents haven't all been updated yet."""

    id = models.BigAutoField(primary_key=True)
    job_id = models.BigIntegerField(null=True, blank=True)
    run_group = link_to("RunGroup", verbose_name="run group", null=True, blank=True)
    told_to = models.BigIntegerField(default=0)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."parent_ending"'
        verbose_name = "dependency update"
        verbose_name_plural = "dependency updates"

    def __str__(self) -> str:
        return f"group {self.run_group_id}" if self.run_group_id else f"job {self.job_id}"
