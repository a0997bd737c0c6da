"""A circuit breaker of job types or of a queue, shared by all workers."""

from django.db import models
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.domain.failures.breaker_states import BreakerState
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.identifiers import IdentifierList
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment
from django_pgbroker.models.state_labels import state_label


class Breaker(models.Model):
    """A circuit breaker for job types or a queue, shared by all workers: its declared rules, state and counters."""

    id = models.BigAutoField(primary_key=True)
    name = models.TextField(unique=True)
    queue = link_to("Queue", null=True, blank=True)
    job_type_ids = IdentifierList(default=list)
    failure_count = models.IntegerField()
    failure_share = models.FloatField()
    window_seconds = models.FloatField()
    open_seconds = models.FloatField()
    probe_count = models.SmallIntegerField()
    state = models.SmallIntegerField(choices=[(state.value, state.label) for state in BreakerState], default=0)
    changed_at = Moment(db_default=Clock())
    changed_by = models.TextField(null=True, blank=True)
    change_reason = models.TextField(null=True, blank=True)
    probes_at = Moment(null=True, blank=True)
    probe_ids = IdentifierList(default=list)
    window_began_at = Moment(db_default=Clock())
    window_failures = models.BigIntegerField(default=0)
    window_successes = models.BigIntegerField(default=0)
    before_failures = models.BigIntegerField(default=0)
    before_successes = models.BigIntegerField(default=0)
    created_at = Moment(db_default=Clock())
    declared_at = Moment(db_default=Clock())

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."breaker"'
        ordering = ("name",)
        permissions = permissions_of("breaker")
        verbose_name = _("circuit breaker")
        verbose_name_plural = _("circuit breakers")

    def __str__(self) -> str:
        return f"{self.name} ({state_label(BreakerState(self.state).label)})"
