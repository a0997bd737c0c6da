"""Execution statistics for the dashboard's charts and the metrics."""

from django.db import models

from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models.fields import UTCDateTimeField, foreign_key
from django_pgbroker.models.managers import BrokerManager


class StatMinute(models.Model):
    """Execution counts per minute, worker, queue, job type, outcome, wait time bucket and run time bucket.

    A bucket is the base-two logarithm of milliseconds. Read it with aggregates: the admin can't show a composite key.
    """

    pk = models.CompositePrimaryKey(
        "minute", "worker_id", "queue_id", "job_type_id", "outcome", "wait_bucket", "run_bucket"
    )
    minute = UTCDateTimeField()
    worker = foreign_key("Worker")
    queue = foreign_key("Queue")
    job_type = foreign_key("JobType", verbose_name="job type")
    outcome = models.SmallIntegerField(choices=[(outcome.value, outcome.label) for outcome in Outcome])
    wait_bucket = models.SmallIntegerField()
    run_bucket = models.SmallIntegerField()
    jobs = models.BigIntegerField()
    wait_microseconds = models.BigIntegerField()
    run_microseconds = models.BigIntegerField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."stat_minute"'
        verbose_name = "per-minute statistics"
        verbose_name_plural = "per-minute statistics"

    def __str__(self) -> str:
        return f"{counted(self.jobs, 'job')} {Outcome(self.outcome).label} in {self.minute:%Y-%m-%d %H:%M}"


class StatSummary(models.Model):
    """The executions in one time step and bucket, added up from ``StatMinute``. Queue 0 stands for all queues.

    The bucket is an outcome if the measure is ``outcome``, and a duration bucket if it is ``wait`` or ``run``.
    """

    pk = models.CompositePrimaryKey("step_seconds", "queue_id", "starts_at", "measure", "bucket")
    step_seconds = models.IntegerField()
    queue_id = models.BigIntegerField()
    starts_at = UTCDateTimeField()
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
