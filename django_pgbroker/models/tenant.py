"""Tenants."""

from django.db import models

from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.moment import Moment


class Tenant(models.Model):
    """An owner of jobs. Every job has a tenant, and a tenant named ``default`` always exists."""

    id = models.BigAutoField(primary_key=True)
    name = models.TextField(unique=True)
    created_at = Moment(db_default=Clock())

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."tenant"'
        ordering = ("name",)
        verbose_name = "tenant"
        verbose_name_plural = "tenants"

    def __str__(self) -> str:
        return self.name
