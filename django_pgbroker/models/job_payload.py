"""The payloads of live jobs."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.payload_fields import PayloadFields


class JobPayload(PayloadFields):
    """The arguments and headers of a live job. They are in a separate table that is only read after the claim."""

    job = models.OneToOneField(
        "Job",
        on_delete=models.DO_NOTHING,
        db_constraint=False,
        primary_key=True,
        related_name="payload",
    )

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_payload"'
        verbose_name = "job payload"
        verbose_name_plural = "job payloads"

    def __str__(self) -> str:
        return f"payload of job {self.pk}"
