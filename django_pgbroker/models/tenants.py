"""Tenants and their legal holds."""

from django.db import models
from django.utils.translation import gettext_lazy as _

from django_pgbroker.models.clock import Clock
from django_pgbroker.models.fields import UTCDateTimeField, foreign_key
from django_pgbroker.models.managers import BrokerManager


class Tenant(models.Model):
    """An owner of jobs. Every job has a tenant, and a tenant named ``default`` always exists."""

    id = models.BigAutoField(primary_key=True)
    name = models.TextField(unique=True)
    created_at = UTCDateTimeField(db_default=Clock())

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."tenant"'
        ordering = ("name",)
        verbose_name = _("tenant")
        verbose_name_plural = _("tenants")

    def __str__(self) -> str:
        return self.name


class LegalHold(models.Model):
    """Keeps a tenant's data from being erased. A tenant has at most one hold."""

    id = models.BigAutoField(primary_key=True)
    tenant = foreign_key("Tenant")
    placed_at = UTCDateTimeField(db_default=Clock())
    placed_by = models.TextField()
    reason = models.TextField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."legal_hold"'

    def __str__(self) -> str:
        return self.reason
