"""A finished job with its payload and its result or error."""

from django.db import models
from django.utils.translation import gettext
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.states import FINISHED_STATES, JobState
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment
from django_pgbroker.models.payload_fields import PayloadFields
from django_pgbroker.models.querysets import ArchivedJobQuerySet
from django_pgbroker.models.state_labels import state_label


class ArchivedJob(PayloadFields):
    """A finished job with its payload and its result or error.

    The partitioned table's key is ``(id, state, finished_at)``, but ``id`` alone is unique because a job is archived
    once. A lookup by ID probes every partition, so also filter on ``finished_at`` when you read many rows.
    """

    id = models.BigIntegerField(primary_key=True)
    tenant = link_to("Tenant")
    queue = link_to("Queue", verbose_name=_("queue"))
    job_type = link_to("JobType", verbose_name="job type")
    run_group = link_to("RunGroup", null=True, blank=True)
    created_at = Moment()
    available_at = Moment()
    finished_at = Moment()
    fingerprint = models.BigIntegerField(null=True, blank=True)
    state = models.SmallIntegerField(choices=[(state.value, state.label) for state in sorted(FINISHED_STATES)])
    priority = models.SmallIntegerField()
    attempt = models.SmallIntegerField()
    max_attempts = models.SmallIntegerField()
    deaths = models.SmallIntegerField()
    interruptions = models.SmallIntegerField()
    result = models.JSONField(null=True, blank=True)
    reason = models.TextField(null=True, blank=True)
    error_class = models.TextField(null=True, blank=True)
    error_message = models.TextField(null=True, blank=True)
    progress = models.JSONField(null=True, blank=True)
    timeout_seconds = models.IntegerField(null=True, blank=True)
    culprit_id = models.BigIntegerField(null=True, blank=True)

    objects = BrokerManager.from_queryset(ArchivedJobQuerySet)()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."archived_job"'
        verbose_name = _("archived job")
        verbose_name_plural = _("archived jobs")

    def __str__(self) -> str:
        return gettext("job %(id)s (%(state)s)") % {"id": self.pk, "state": state_label(JobState(self.state).label)}
