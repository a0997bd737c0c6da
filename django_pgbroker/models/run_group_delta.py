"""Pending updates of run groups."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.links import link_to


class RunGroupDelta(models.Model):
    """The numbers of members that joined a run group or finished, until they are added to its counters."""

    id = models.BigAutoField(primary_key=True)
    run_group = link_to("RunGroup", verbose_name="run group")
    members = models.BigIntegerField(default=0)
    completed = models.BigIntegerField(default=0)
    failed = models.BigIntegerField(default=0)
    cancelled = models.BigIntegerField(default=0)
    expired = models.BigIntegerField(default=0)
    culprit_id = models.BigIntegerField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."run_group_delta"'
        verbose_name = "run group count update"
        verbose_name_plural = "run group count updates"

    def __str__(self) -> str:
        return f"group {self.run_group_id}"
