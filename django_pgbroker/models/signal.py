"""External signals that jobs can wait for."""

from django.db import models
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment


class Signal(models.Model):
    """A signal that was sent. It is kept for jobs that start waiting for it later."""

    id = models.BigAutoField(primary_key=True)
    tenant = link_to("Tenant")
    name = models.TextField(_("name"))
    payload = models.JSONField(null=True, blank=True)
    sent_at = Moment(db_default=Clock())
    sent_by = models.TextField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."signal"'
        permissions = permissions_of("signal")
        verbose_name = _("signal")
        verbose_name_plural = _("signals")

    def __str__(self) -> str:
        return self.name
