"""The occurrences of schedules."""

from django.db import models
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.schedules.occurrence_states import Cause, OccurrenceState
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment


class ScheduleRun(models.Model):
    """One occurrence of a schedule and its result. The job is a plain ID, because it moves to the archive."""

    id = models.BigAutoField(primary_key=True)
    schedule = link_to("Schedule")
    scheduled_for = Moment()
    state = models.SmallIntegerField(
        default=OccurrenceState.MADE, choices=[(int(each), each.label) for each in OccurrenceState]
    )
    cause = models.SmallIntegerField(default=Cause.DUE, choices=[(int(each), each.label) for each in Cause])
    job_id = models.BigIntegerField(null=True, blank=True)
    run_group = link_to("RunGroup", null=True, blank=True)
    created_at = Moment(db_default=Clock())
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
        return f"{self.scheduled_for:%Y-%m-%d %H:%M:%S %Z}"
