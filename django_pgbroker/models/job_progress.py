"""The progress of live jobs."""

from django.db import models

from django_pgbroker.domain.progress import Progress
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.moment import Moment


class JobProgress(models.Model):
    """The last progress that a live job reported. Archiving copies it to ``ArchivedJob.progress``.

    It is in a separate table because it can change every second, unlike the job's row.
    """

    job = models.OneToOneField(
        "Job",
        on_delete=models.DO_NOTHING,
        db_constraint=False,
        primary_key=True,
        related_name="progress",
    )
    lease_token = models.BigIntegerField()
    done = models.FloatField()
    total = models.FloatField(null=True, blank=True)
    stage = models.TextField(null=True, blank=True)
    updated_at = Moment()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_progress"'
        verbose_name = "job progress"
        verbose_name_plural = "job progress"

    def __str__(self) -> str:
        return f"progress of job {self.pk}"

    @property
    def told(self) -> Progress:
        """The progress that the handler reported."""
        return Progress(self.done, self.total, self.stage)
