"""Legal holds."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment


class LegalHold(models.Model):
    """Keeps a tenant's data from being erased. A tenant has at most one hold."""

    id = models.BigAutoField(primary_key=True)
    tenant = link_to("Tenant")
    placed_at = Moment(db_default=Clock())
    placed_by = models.TextField()
    reason = models.TextField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."legal_hold"'

    def __str__(self) -> str:
        return self.reason
