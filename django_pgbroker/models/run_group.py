"""Run groups."""

from django.db import models
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.domain.workflows.dependency_states import AtDeadline, CompletionPolicy, GroupState
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment


class RunGroup(models.Model):
    """A group of jobs that is tracked as a unit. Pending changes to its counters are in ``RunGroupDelta``."""

    id = models.BigAutoField(primary_key=True)
    tenant = link_to("Tenant")
    name = models.TextField()
    state = models.SmallIntegerField(default=0, choices=[(each.value, each.label) for each in GroupState])
    completion_policy = models.SmallIntegerField(
        default=0, choices=[(each.value, each.label) for each in CompletionPolicy]
    )
    created_at = Moment(db_default=Clock())
    created_by = models.TextField(null=True, blank=True)
    sealed_at = Moment(null=True, blank=True)
    seal_by = Moment(null=True, blank=True)
    finished_at = Moment(null=True, blank=True)
    member_count = models.BigIntegerField(default=0)
    completed_count = models.BigIntegerField(default=0)
    failed_count = models.BigIntegerField(default=0)
    parent = link_to("self", null=True, blank=True)
    is_chain = models.BooleanField(default=False)
    threshold = models.FloatField(null=True, blank=True)
    fails_when_empty = models.BooleanField(default=False)
    at_deadline = models.SmallIntegerField(default=0, choices=[(each.value, each.label) for each in AtDeadline])
    cancelled_count = models.BigIntegerField(default=0)
    expired_count = models.BigIntegerField(default=0)
    ended_at = Moment(null=True, blank=True)
    culprit_id = models.BigIntegerField(null=True, blank=True)
    reason = models.TextField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."run_group"'
        permissions = permissions_of("run_group")
        verbose_name = _("run group")
        verbose_name_plural = _("run groups")

    def __str__(self) -> str:
        return self.name

    @property
    def root_cause_id(self) -> int | None:
        """The ID of the first job that failed, if known. In queries, use the field ``culprit_id``."""
        return self.culprit_id
