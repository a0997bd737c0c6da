"""A live job: the narrow row that claims and acknowledges work on."""

from django.db import models
from django.utils.translation import gettext
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.domain.states import LIVE_STATES, JobState
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.identifiers import IdentifierList
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment
from django_pgbroker.models.never import TimestampOrNever
from django_pgbroker.models.querysets import JobQuerySet
from django_pgbroker.models.state_labels import state_label

#: Jobs that a worker claimed without a free slot and has not reported as started. The worker reports starts with its
#: next heartbeat, so a job can match for up to ``HEARTBEAT_SECONDS`` after it starts.
PREFETCHED = models.Q(state=JobState.RUNNING, started_at__isnull=True)

#: Show this wherever jobs are listed or counted as prefetched.
PREFETCHED_HELP = _(
    "A worker claims prefetched jobs just before it has a free slot. It reports their start with its next heartbeat, "
    "so they may already be running."
)


class Job(models.Model):
    """One request to run a job type, until it is finished; then it is an :class:`ArchivedJob` with the same id."""

    id = models.BigAutoField(primary_key=True)
    tenant = link_to("Tenant")
    queue = link_to("Queue", verbose_name=_("queue"))
    job_type = link_to("JobType", verbose_name="job type")
    created_at = Moment()
    available_at = Moment()
    claim_order = Moment()
    expires_at = TimestampOrNever(default=None, blank=True)
    deadline_at = Moment(null=True, blank=True)
    lease_token = models.BigIntegerField(null=True, blank=True)
    leased_at = Moment(null=True, blank=True)
    lease_expires_at = Moment(null=True, blank=True)
    started_at = Moment(null=True, blank=True)
    worker = link_to("Worker", null=True, blank=True)
    run_group = link_to("RunGroup", null=True, blank=True)
    sequence_id = models.BigIntegerField(null=True, blank=True)
    parked_on = models.BigIntegerField(null=True, blank=True)
    fair_tenant_id = models.BigIntegerField(null=True, blank=True)
    timeout_seconds = models.IntegerField(null=True, blank=True)
    unmet = models.IntegerField(default=0)
    state = models.SmallIntegerField(choices=[(state.value, state.label) for state in sorted(LIVE_STATES)])
    priority = models.SmallIntegerField(default=0)
    attempt = models.SmallIntegerField(default=0)
    max_attempts = models.SmallIntegerField(default=3)
    lapses = models.SmallIntegerField(default=0)
    deaths = models.SmallIntegerField(default=0)
    interruptions = models.SmallIntegerField(default=0)
    parked_reason = models.SmallIntegerField(null=True, blank=True)
    limit_ids = IdentifierList(null=True, blank=True)
    cancel_requested_at = Moment(null=True, blank=True)
    cancel_requested_by = models.TextField(null=True, blank=True)
    cancel_reason = models.TextField(null=True, blank=True)
    is_tracked = models.BooleanField(default=False)
    snoozes = models.SmallIntegerField(default=0)
    suspicion = models.SmallIntegerField(default=0)

    objects = BrokerManager.from_queryset(JobQuerySet)()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job"'
        permissions = permissions_of("job")
        verbose_name = _("job")
        verbose_name_plural = _("jobs")

    def __str__(self) -> str:
        label = "prefetched" if self.is_prefetched else JobState(self.state).label
        return gettext("job %(id)s (%(state)s)") % {"id": self.pk, "state": state_label(label)}

    @property
    def is_prefetched(self) -> bool:
        """Whether the job matches ``PREFETCHED``."""
        return self.state == JobState.RUNNING and self.started_at is None
