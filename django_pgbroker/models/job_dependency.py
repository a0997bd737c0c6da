"""Dependencies."""

from django.db import models

from django_pgbroker.domain.workflows.dependency_states import Callback, OnFailure
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.links import link_to
from django_pgbroker.models.moment import Moment


class JobDependency(models.Model):
    """An edge from a job to the job, run group or signal that it waits for. A deferred parent may not exist yet.

    The job columns are plain IDs, because either job may have moved to the archive.
    """

    id = models.BigAutoField(primary_key=True)
    job_id = models.BigIntegerField()
    depends_on_job_id = models.BigIntegerField(null=True, blank=True)
    depends_on_group = link_to("RunGroup", null=True, blank=True)
    satisfied = models.BooleanField(default=False)
    created_at = Moment(db_default=Clock())
    tenant = link_to("Tenant", null=True, blank=True)
    signal = models.TextField(null=True, blank=True)
    wanted = models.JSONField(null=True, blank=True)
    is_deferred = models.BooleanField(default=False)
    callback = models.SmallIntegerField(
        null=True, blank=True, choices=[(each.value, each.name.lower()) for each in Callback]
    )
    deadline_at = Moment(null=True, blank=True)
    on_failure = models.SmallIntegerField(default=0, choices=[(each.value, each.label) for each in OnFailure])
    failed_at = Moment(null=True, blank=True)
    reason = models.TextField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_dependency"'
        verbose_name = "dependency"
        verbose_name_plural = "dependencies"

    def __str__(self) -> str:
        if self.depends_on_group_id:
            return f"job {self.job_id} waits for group {self.depends_on_group_id}"
        if self.depends_on_job_id:
            return f"job {self.job_id} waits for job {self.depends_on_job_id}"
        return f"job {self.job_id} waits for {self.signal or self.wanted}"
