"""Live jobs."""

from django.db import models
from django.db.models.expressions import RawSQL
from django.utils.functional import cached_property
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

# A worker starts jobs in claim order, so its oldest claims fill the slots that were busy at its last heartbeat.
# The limit keeps this to one scan of the index job_running and one hash table per query.
_IN_BUSY_SLOTS = RawSQL(
    """
    select unnest(ids[:(select running_count from pgbroker.worker where worker.id = claims.worker_id)])
    from (
        select worker_id, array_agg(id order by started_at is null, leased_at, claim_order, id) as ids
        from (select * from pgbroker.job where state = 1 order by id limit 10000) as claimed
        group by worker_id
    ) as claims
    limit 10000
    """,
    (),
)

#: Claimed jobs that wait for a slot. ``started_at`` alone can't tell: for a job that was claimed without a free slot,
#: only the next heartbeat writes it. After a worker gets busier, running jobs can match until that heartbeat.
PREFETCHED = models.Q(state=JobState.RUNNING, started_at__isnull=True) & ~models.Q(pk__in=_IN_BUSY_SLOTS)

#: Show this wherever jobs are listed or counted as prefetched.
PREFETCHED_HELP = _(
    "A worker claims prefetched jobs just before it has a free slot. This is estimated from its last heartbeat, "
    "so they may already be running."
)


class Job(models.Model):
    """A job that hasn't finished. When it does, it becomes an :class:`ArchivedJob` with the same ID."""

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
        label = "prefetched" if vars(self).get("is_prefetched") else JobState(self.state).label
        return gettext("job %(id)s (%(state)s)") % {"id": self.pk, "state": state_label(label)}

    @cached_property
    def is_prefetched(self) -> bool:
        """Whether the job matches ``PREFETCHED``. In a list, use ``annotate(is_prefetched=PREFETCHED)``."""
        if self.state != JobState.RUNNING or self.started_at is not None:
            return False
        return Job.objects.using(self._state.db).filter(PREFETCHED, pk=self.pk).exists()
