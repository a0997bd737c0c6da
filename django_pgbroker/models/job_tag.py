"""The tags of jobs."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment


class JobTag(models.Model):
    """One tag of a live or archived job. The tag of a model instance looks like ``shop.order:42``."""

    pk = models.CompositePrimaryKey("tag", "job_id")
    tag = models.TextField()
    job_id = models.BigIntegerField()
    tenant = link_to("Tenant")
    created_at = Moment(db_default=Clock())

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_tag"'

    def __str__(self) -> str:
        return self.tag
