"""The audit log."""

from django.db import models
from django.utils.translation import gettext
from django.utils.translation import gettext_lazy as _

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment


class AuditEntry(models.Model):
    """An operator's action from the admin, a command or code. It is written in the action's transaction."""

    id = models.BigAutoField(primary_key=True)
    occurred_at = Moment(db_default=Clock())
    tenant = link_to("Tenant", null=True, blank=True)
    actor = models.TextField(_("actor"))
    source = models.TextField()
    action = models.TextField(_("action"))
    target = models.JSONField(default=dict)
    reason = models.TextField(_("reason"), null=True, blank=True)
    before = models.JSONField(null=True, blank=True)
    after = models.JSONField(null=True, blank=True)
    count = models.BigIntegerField(_("count"), default=1)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."audit_entry"'
        verbose_name = _("audit entry")
        verbose_name_plural = _("audit entries")

    def __str__(self) -> str:
        return gettext("%(action)s by %(actor)s") % {"action": self.action, "actor": self.actor}
