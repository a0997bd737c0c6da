"""The steps and cursor that a job keeps between attempts."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.moment import Moment


class JobStep(models.Model):
    """A completed step of a live job or a dead letter. The row with an empty name stores the job's cursor."""

    pk = models.CompositePrimaryKey("job_id", "name")
    job_id = models.BigIntegerField()
    name = models.TextField(blank=True)
    lease_token = models.BigIntegerField()
    result = models.JSONField()
    finished_at = Moment()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_step"'
        verbose_name = "job step"
        verbose_name_plural = "job steps"

    def __str__(self) -> str:
        return f"step {self.name!r} of job {self.job_id}" if self.name else f"cursor of job {self.job_id}"
