"""The payload of a job, which has the same fields while the job is live and after it is archived."""

from django.db import models


class PayloadFields(models.Model):
    """The payload columns that live and archived jobs share. See the SQL fragment ``kept_payload_columns``."""

    version = models.SmallIntegerField(default=1)
    arguments = models.JSONField()
    headers = models.JSONField(null=True, blank=True)
    correlation_id = models.TextField(null=True, blank=True)
    created_by = models.TextField(null=True, blank=True)

    class Meta:
        abstract = True
