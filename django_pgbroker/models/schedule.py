"""Schedules."""

from typing import Any

from django.core.checks import CheckMessage
from django.db import models
from django.db.models.fields.json import KeyTextTransform
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment
from django_pgbroker.models.querysets import ScheduleQuerySet


class _GeneratedField(models.GeneratedField):
    """Skips Django's feature check, which would make ``manage.py check`` connect to every database."""

    def check(self, **kwargs: Any) -> list[CheckMessage]:
        return super().check(**{**kwargs, "databases": []})


def _word(word: str) -> models.GeneratedField:
    """Return a generated column that repeats one option of ``definition``."""
    return _GeneratedField(
        expression=KeyTextTransform(word, "definition"),
        output_field=models.TextField(null=True),
        db_persist=True,
        null=True,
    )


class Schedule(models.Model):
    """A recurring job or run group. ``definition`` stores what to run, when, and the policies that apply."""

    id = models.BigAutoField(primary_key=True)
    tenant = link_to("Tenant")
    name = models.TextField()
    definition = models.JSONField()
    job_type = _word("job")
    cron_expression = _word("cron")
    time_zone = _word("tz")
    is_enabled = models.BooleanField(default=True)
    disabled_at = Moment(null=True, blank=True)
    disabled_by = models.TextField(null=True, blank=True)
    disabled_reason = models.TextField(null=True, blank=True)
    owner = models.TextField(null=True, blank=True)
    removed_at = Moment(null=True, blank=True)
    counts_from = Moment()
    next_run_at = Moment(null=True, blank=True)
    wake_at = Moment(null=True, blank=True)
    last_run_at = Moment(null=True, blank=True)
    last_lateness = models.DurationField(null=True, blank=True)
    failures = models.IntegerField(default=0)
    failed_at = Moment(null=True, blank=True)
    failure = models.TextField(null=True, blank=True)
    made_count = models.BigIntegerField(default=0)
    missed_count = models.BigIntegerField(default=0)
    skipped_count = models.BigIntegerField(default=0)
    conflict_count = models.BigIntegerField(default=0)
    failed_count = models.BigIntegerField(default=0)
    created_by = models.TextField(null=True, blank=True)
    created_at = Moment(db_default=Clock())
    updated_at = Moment(db_default=Clock())

    objects = BrokerManager.from_queryset(ScheduleQuerySet)()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."schedule"'
        verbose_name = _("schedule")
        verbose_name_plural = _("schedules")
        permissions = permissions_of("schedule")

    def __str__(self) -> str:
        return self.name
