"""The statistics behind the dashboard's charts."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.moment import Moment


class StatSummary(models.Model):
    """The executions in one time step and bucket, added up from ``StatMinute``. Queue 0 stands for all queues.

    The bucket is an outcome if the measure is ``outcome``, and a duration bucket if it is ``wait`` or ``run``.
    """

    pk = models.CompositePrimaryKey("step_seconds", "queue_id", "starts_at", "measure", "bucket")
    step_seconds = models.IntegerField()
    queue_id = models.BigIntegerField()
    starts_at = Moment()
    measure = models.TextField()
    bucket = models.SmallIntegerField()
    jobs = models.BigIntegerField()
    microseconds = models.FloatField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."stat_summary"'

    def __str__(self) -> str:
        return f"{self.measure} {self.bucket} at {self.starts_at:%Y-%m-%d %H:%M}"
