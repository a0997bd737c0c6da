"""Dependencies, run groups, job names and signals."""

from django.db import models
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.domain.workflows.dependency_states import (
    AtDeadline,
    Callback,
    CompletionPolicy,
    GroupState,
    OnFailure,
)
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.fields import UTCDateTimeField, foreign_key
from django_pgbroker.models.managers import BrokerManager


class RunGroup(models.Model):
    """A group of jobs that is tracked as a unit. Pending changes to its counters are in ``RunGroupDelta``.

    ``finished_at`` is when it completed or failed. ``ended_at`` is when its last member finished, which can be later.
    A cancelled group has ``cancelled_at``, and its ``state`` is open or failed.
    """

    id = models.BigAutoField(primary_key=True)
    tenant = foreign_key("Tenant")
    name = models.TextField()
    state = models.SmallIntegerField(
        default=0, choices=[(each.value, each.label) for each in GroupState if each is not GroupState.CANCELLED]
    )
    completion_policy = models.SmallIntegerField(
        default=0, choices=[(each.value, each.label) for each in CompletionPolicy]
    )
    created_at = UTCDateTimeField(db_default=Clock())
    created_by = models.TextField(null=True, blank=True)
    sealed_at = UTCDateTimeField(null=True, blank=True)
    seal_by = UTCDateTimeField(null=True, blank=True)
    finished_at = UTCDateTimeField(null=True, blank=True)
    member_count = models.BigIntegerField(default=0)
    completed_count = models.BigIntegerField(default=0)
    failed_count = models.BigIntegerField(default=0)
    parent = foreign_key("self", null=True, blank=True)
    is_chain = models.BooleanField(default=False)
    threshold = models.FloatField(null=True, blank=True)
    fails_when_empty = models.BooleanField(default=False)
    at_deadline = models.SmallIntegerField(default=0, choices=[(each.value, each.label) for each in AtDeadline])
    cancelled_count = models.BigIntegerField(default=0)
    expired_count = models.BigIntegerField(default=0)
    ended_at = UTCDateTimeField(null=True, blank=True)
    cancelled_at = UTCDateTimeField(null=True, blank=True)
    #: The ID of the first job that failed, if known.
    root_cause_id = models.BigIntegerField(null=True, blank=True, db_column="culprit_id")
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


class RunGroupDelta(models.Model):
    """The numbers of members that joined a run group or finished, until they are added to its counters."""

    id = models.BigAutoField(primary_key=True)
    run_group = foreign_key("RunGroup", verbose_name="run group")
    members = models.BigIntegerField(default=0)
    completed = models.BigIntegerField(default=0)
    failed = models.BigIntegerField(default=0)
    cancelled = models.BigIntegerField(default=0)
    expired = models.BigIntegerField(default=0)
    culprit_id = models.BigIntegerField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."run_group_delta"'
        verbose_name = "run group count update"
        verbose_name_plural = "run group count updates"

    def __str__(self) -> str:
        return f"group {self.run_group_id}"


class JobDependency(models.Model):
    """An edge from a job to the job, run group or signal that it waits for. A deferred parent may not exist yet.

    The job columns are plain IDs, because either job may have moved to the archive.
    """

    id = models.BigAutoField(primary_key=True)
    job_id = models.BigIntegerField()
    depends_on_job_id = models.BigIntegerField(null=True, blank=True)
    depends_on_group = foreign_key("RunGroup", null=True, blank=True)
    satisfied = models.BooleanField(default=False)
    created_at = UTCDateTimeField(db_default=Clock())
    tenant = foreign_key("Tenant", null=True, blank=True)
    signal = models.TextField(null=True, blank=True)
    wanted = models.JSONField(null=True, blank=True)
    is_deferred = models.BooleanField(default=False)
    callback = models.SmallIntegerField(
        null=True, blank=True, choices=[(each.value, each.name.lower()) for each in Callback]
    )
    deadline_at = UTCDateTimeField(null=True, blank=True)
    #: The length of a relative deadline. Until it starts, ``deadline_at`` is ``None``.
    deadline_seconds = models.FloatField(null=True, blank=True)
    on_failure = models.SmallIntegerField(default=0, choices=[(each.value, each.label) for each in OnFailure])
    failed_at = UTCDateTimeField(null=True, blank=True)
    reason = models.TextField(null=True, blank=True)
    addition = models.UUIDField(null=True, blank=True)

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


class ParentEnding(models.Model):
    """A dependency update: a finished job or run group whose dependents haven't all been updated yet.

    Dependents are updated in ID order, and ``told_to`` is the ID of the last one so far.
    """

    id = models.BigAutoField(primary_key=True)
    job_id = models.BigIntegerField(null=True, blank=True)
    run_group = foreign_key("RunGroup", verbose_name="run group", null=True, blank=True)
    told_to = models.BigIntegerField(default=0)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."parent_ending"'
        verbose_name = "dependency update"
        verbose_name_plural = "dependency updates"

    def __str__(self) -> str:
        return f"group {self.run_group_id}" if self.run_group_id else f"job {self.job_id}"


class JobName(models.Model):
    """The name of a job within its run group, or, without a group, its key within its tenant."""

    id = models.BigAutoField(primary_key=True)
    tenant = foreign_key("Tenant")
    run_group = foreign_key("RunGroup", verbose_name="run group", null=True, blank=True)
    name = models.TextField()
    job_id = models.BigIntegerField()
    created_at = UTCDateTimeField(db_default=Clock())

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_name"'
        verbose_name = "job name"
        verbose_name_plural = "job names"

    def __str__(self) -> str:
        return self.name


class Signal(models.Model):
    """A signal that was sent. It is kept for jobs that start waiting for it later."""

    id = models.BigAutoField(primary_key=True)
    tenant = foreign_key("Tenant")
    name = models.TextField(_("name"))
    payload = models.JSONField(null=True, blank=True)
    payload_types = models.JSONField(null=True, blank=True)
    sent_at = UTCDateTimeField(db_default=Clock())
    sent_by = models.TextField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."signal"'
        permissions = permissions_of("signal")
        verbose_name = _("signal")
        verbose_name_plural = _("signals")

    def __str__(self) -> str:
        return self.name
