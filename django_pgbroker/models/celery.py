"""Celery's control commands, replies and events, on their way to other processes."""

from django.db import models

from django_pgbroker.models.fields import UTCDateTimeField
from django_pgbroker.models.managers import BrokerManager


class CelerySubscription(models.Model):
    """A Celery worker, a monitor, or a process that waits for replies."""

    pk = models.CompositePrimaryKey("subscriber", "queue")
    subscriber = models.TextField()
    queue = models.TextField()
    exchange = models.TextField()
    pattern = models.TextField()
    expires_at = UTCDateTimeField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."celery_subscription"'

    def __str__(self) -> str:
        return self.queue


class CeleryMessage(models.Model):
    """A message that its subscriber has not read yet."""

    pk = models.CompositePrimaryKey("subscriber", "id")
    id = models.BigIntegerField()
    expires_at = UTCDateTimeField()
    subscriber = models.TextField()
    queue = models.TextField()
    body = models.TextField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."celery_message"'

    def __str__(self) -> str:
        return f"{self.queue} #{self.id}"
