"""Usage of the ``enqueue_rate`` quota."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment


class EnqueueCount(models.Model):
    """The jobs of one enqueue call, which count towards their tenant's enqueue rate until ``expires_at``."""

    id = models.BigAutoField(primary_key=True)
    tenant = link_to("Tenant")
    expires_at = Moment()
    jobs = models.IntegerField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."enqueue_count"'

    def __str__(self) -> str:
        return f"{self.jobs} enqueued for tenant {self.tenant_id}"
