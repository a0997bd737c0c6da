"""What a live job carries, in a row of its own that is read only after the claim."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.payload_fields import PayloadFields


class JobPayload(PayloadFields):
    """The arguments and headers of one live job."""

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
