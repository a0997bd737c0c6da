"""The history of attempts."""

from django.db import models
from django.utils.translation import gettext
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.states import Outcome
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment
from django_pgbroker.models.querysets import ExecutionQuerySet
from django_pgbroker.models.state_labels import state_label


class Execution(models.Model):
    """One finished claim of a job. The table is append-only.

    The partitioned table's key is ``(job_id, lease_token, finished_at)``. A token identifies one claim, so it is the
    model's primary key. The index starts with ``job_id``, so always filter with ``for_job()`` first.
    """

    lease_token = models.BigIntegerField(primary_key=True)
    job_id = models.BigIntegerField()
    tenant = link_to("Tenant")
    queue = link_to("Queue")
    job_type = link_to("JobType", verbose_name="job type")
    worker = link_to("Worker", null=True, blank=True)
    leased_at = Moment()
    finished_at = Moment()
    run_microseconds = models.BigIntegerField(null=True, blank=True)
    fingerprint = models.BigIntegerField(null=True, blank=True)
    attempt = models.SmallIntegerField(_("attempt"))
    outcome = models.SmallIntegerField(
        choices=[(outcome.value, outcome.label) for outcome in Outcome if outcome is not Outcome.RELEASED]
    )
    reason = models.TextField(null=True, blank=True)
    error_class = models.TextField(null=True, blank=True)
    error_message = models.TextField(null=True, blank=True)
    traceback = models.TextField(null=True, blank=True)

    objects = BrokerManager.from_queryset(ExecutionQuerySet)()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."execution"'
        verbose_name = _("execution")
        verbose_name_plural = _("executions")

    def __str__(self) -> str:
        return gettext("attempt %(number)s of job %(id)s (%(outcome)s)") % {
            "number": self.attempt,
            "id": self.job_id,
            "outcome": state_label(Outcome(self.outcome).label),
        }
