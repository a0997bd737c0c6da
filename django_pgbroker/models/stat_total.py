"""The counters behind the Prometheus metrics."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager


class StatTotal(models.Model):
    """The running total of a bucket, for the Prometheus metrics.

    The measures are those of ``StatSummary``, and ``state`` for ``StatDelta``.
    """

    pk = models.CompositePrimaryKey("queue_id", "job_type_id", "measure", "bucket")
    queue_id = models.BigIntegerField()
    job_type_id = models.BigIntegerField()
    measure = models.TextField()
    bucket = models.SmallIntegerField()
    jobs = models.BigIntegerField()
    microseconds = models.DecimalField(max_digits=30, decimal_places=0)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."stat_total"'

    def __str__(self) -> str:
        return f"{self.measure} {self.bucket}: {self.jobs}"


class StatDelta(models.Model):
    """Jobs that entered a state and aren't in ``StatTotal`` yet. ``scheduled`` stands for any retry."""

    id = models.BigAutoField(primary_key=True)
    queue_id = models.BigIntegerField()
    job_type_id = models.BigIntegerField()
    state = models.SmallIntegerField()
    jobs = models.BigIntegerField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."stat_delta"'

    def __str__(self) -> str:
        return f"state {self.state}: {self.jobs}"
