"""The history of circuit breakers."""

from django.db import models

from django_pgbroker.domain.failures.breaker_states import BreakerState
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment


class BreakerChange(models.Model):
    """A state change of a circuit breaker. ``actor`` is null if the change was automatic."""

    id = models.BigAutoField(primary_key=True)
    breaker = link_to("Breaker", related_name="changes")
    occurred_at = Moment(db_default=Clock())
    from_state = models.SmallIntegerField()
    to_state = models.SmallIntegerField()
    actor = models.TextField(null=True, blank=True)
    reason = models.TextField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."breaker_change"'
        verbose_name = "circuit breaker change"
        verbose_name_plural = "circuit breaker changes"

    def __str__(self) -> str:
        return f"{BreakerState(self.from_state).label} to {BreakerState(self.to_state).label}"
