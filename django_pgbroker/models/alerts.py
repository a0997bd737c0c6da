"""The state of alerts and of the channels that receive them."""

from django.db import models

from django_pgbroker.models.fields import UTCDateTimeField
from django_pgbroker.models.managers import BrokerManager


class AlertState(models.Model):
    """When a subject last raised an alert. ``unsent`` lists the channels that have not received it."""

    pk = models.CompositePrimaryKey("kind", "subject")
    kind = models.TextField()
    subject = models.TextField()
    details = models.JSONField()
    occurred_at = UTCDateTimeField(null=True)
    raised_at = UTCDateTimeField(null=True)
    unsent = models.JSONField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."alert"'

    def __str__(self) -> str:
        return f"{self.kind} {self.subject}".strip()


class AlertChannel(models.Model):
    """When email, or a webhook, may receive the next message."""

    name = models.TextField(primary_key=True)
    paused_until = UTCDateTimeField()
    pause = models.DurationField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."alert_channel"'

    def __str__(self) -> str:
        return self.name
