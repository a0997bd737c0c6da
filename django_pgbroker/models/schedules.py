"""Schedules and their occurrences."""

from typing import Any

from django.core.checks import CheckMessage
from django.db import models
from django.db.models.fields.json import KeyTextTransform
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.domain.schedules.occurrence_states import Cause, OccurrenceState
from django_pgbroker.domain.validation import describe_time
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.fields import UTCDateTimeField, foreign_key
from django_pgbroker.models.managers import BrokerManager, ScheduleQuerySet


class _GeneratedField(models.GeneratedField):
    """Skips Django's feature check, which would make ``manage.py check`` connect to every database."""

    def check(self, **kwargs: Any) -> list[CheckMessage]:
        return super().check(**{**kwargs, "databases": []})


def _definition_column(option: str) -> models.GeneratedField:
    """Return a generated column that repeats one option of ``definition``."""
    return _GeneratedField(
        expression=KeyTextTransform(option, "definition"),
        output_field=models.TextField(null=True),
        db_persist=True,
        null=True,
    )


class Schedule(models.Model):
    """A recurring job or run group. ``definition`` stores what to run, when, and the policies that apply."""

    id = models.BigAutoField(primary_key=True)
    tenant = foreign_key("Tenant")
    name = models.TextField()
    definition = models.JSONField()
    job_type = _definition_column("job")
    cron_expression = _definition_column("cron")
    time_zone = _definition_column("tz")
    is_enabled = models.BooleanField(default=True)
    disabled_at = UTCDateTimeField(null=True, blank=True)
    disabled_by = models.TextField(null=True, blank=True)
    disabled_reason = models.TextField(null=True, blank=True)
    owner = models.TextField(null=True, blank=True)
    removed_at = UTCDateTimeField(null=True, blank=True)
    counts_from = UTCDateTimeField()
    next_run_at = UTCDateTimeField(null=True, blank=True)
    wake_at = UTCDateTimeField(null=True, blank=True)
    last_run_at = UTCDateTimeField(null=True, blank=True)
    last_lateness = models.DurationField(null=True, blank=True)
    failures = models.IntegerField(default=0)
    failed_at = UTCDateTimeField(null=True, blank=True)
    failure = models.TextField(null=True, blank=True)
    made_count = models.BigIntegerField(default=0)
    missed_count = models.BigIntegerField(default=0)
    skipped_count = models.BigIntegerField(default=0)
    conflict_count = models.BigIntegerField(default=0)
    failed_count = models.BigIntegerField(default=0)
    created_by = models.TextField(null=True, blank=True)
    created_at = UTCDateTimeField(db_default=Clock())
    updated_at = UTCDateTimeField(db_default=Clock())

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


class ScheduleRun(models.Model):
    """One occurrence of a schedule and its result. The job is a plain ID, because it moves to the archive."""

    id = models.BigAutoField(primary_key=True)
    schedule = foreign_key("Schedule")
    scheduled_for = UTCDateTimeField()
    state = models.SmallIntegerField(
        default=OccurrenceState.MADE, choices=[(int(each), each.label) for each in OccurrenceState]
    )
    cause = models.SmallIntegerField(default=Cause.DUE, choices=[(int(each), each.label) for each in Cause])
    job_id = models.BigIntegerField(null=True, blank=True)
    run_group = foreign_key("RunGroup", null=True, blank=True)
    created_at = UTCDateTimeField(db_default=Clock())
    details = models.JSONField(null=True, blank=True)
    is_live = models.BooleanField(default=False)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."schedule_run"'
        verbose_name = _("occurrence")
        verbose_name_plural = _("occurrences")

    def __str__(self) -> str:
        return describe_time(self.scheduled_for)
