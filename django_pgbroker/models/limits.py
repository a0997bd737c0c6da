"""Limits, quotas, deduplication keys, and the installation's salt for idempotency keys."""

from django.db import models
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.domain.limits.declared import LimitValue
from django_pgbroker.domain.limits.rules import LimitKind
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.fields import UTCDateTimeField, foreign_key
from django_pgbroker.models.identifiers import IdentifierList
from django_pgbroker.models.managers import BrokerManager
from django_pgbroker.models.never import TimestampOrNever


class Limit(models.Model):
    """A concurrency limit, rate limit or tenant weight.

    ``maximum``, ``per_seconds`` and ``burst`` are an operator's values, or else the declared ones.
    """

    id = models.BigAutoField(primary_key=True)
    name = models.TextField(_("name"))
    kind = models.SmallIntegerField(choices=[(kind.value, kind.label) for kind in LimitKind])
    scope = models.SmallIntegerField()
    target_id = models.BigIntegerField(null=True, blank=True)
    maximum = models.IntegerField()
    per_seconds = models.FloatField(null=True, blank=True)
    burst = models.IntegerField(null=True, blank=True)
    declared_by = models.TextField(null=True, blank=True)
    declared_maximum = models.IntegerField(null=True, blank=True)
    declared_per_seconds = models.FloatField(null=True, blank=True)
    declared_burst = models.IntegerField(null=True, blank=True)
    overridden_at = UTCDateTimeField(null=True, blank=True)
    overridden_by = models.TextField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_limit"'
        ordering = ("name", "kind")
        verbose_name = _("limit")
        verbose_name_plural = _("limits")
        permissions = permissions_of("limit")

    def __str__(self) -> str:
        return self.name

    def is_paused(self) -> bool:
        """Return whether a ``Retry-After`` has paused one of the limit's keys."""
        return LimitKey.objects.using(self._state.db).filter(limit_id=self.pk, paused_until__gt=Clock()).exists()

    @property
    def value(self) -> LimitValue:
        """The value in effect."""
        return LimitValue(LimitKind(self.kind), self.maximum, self.per_seconds, self.burst)

    @property
    def declared_value(self) -> LimitValue | None:
        """The value in the code, or ``None`` if only an operator has set the limit."""
        if self.declared_maximum is None:
            return None
        return LimitValue(LimitKind(self.kind), self.declared_maximum, self.declared_per_seconds, self.declared_burst)


class LimitJobType(models.Model):
    """A job type that a limit applies to, and how the key and the cost follow from a job's arguments.

    A job type with ``chunk_wait`` also has a row without a limit, whose ``limit_id`` is its own negated ID.
    """

    id = models.BigAutoField(primary_key=True)
    limit = foreign_key("Limit")
    job_type = foreign_key("JobType")
    key_pattern = models.TextField()
    key_arguments = models.JSONField()
    defaults = models.JSONField()
    cost = models.IntegerField()
    cost_argument = models.TextField(null=True, blank=True)
    is_per_tenant = models.BooleanField()
    has_cost = models.BooleanField(db_default=False)
    pauses_on_retry_after = models.BooleanField(db_default=False)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."limit_job_type"'

    def __str__(self) -> str:
        return f"limit {self.limit_id} on job type {self.job_type_id}"


class LimitKey(models.Model):
    """One key of a limit, or a sequence if ``limit`` is null. ``job_ids`` may include jobs that no longer run."""

    id = models.BigIntegerField(primary_key=True)
    limit = foreign_key("Limit", null=True, blank=True)
    tenant = foreign_key("Tenant", null=True, blank=True)
    key = models.TextField()
    job_ids = IdentifierList(default=list)
    tokens = models.FloatField(null=True, blank=True)
    next_cost = models.FloatField(default=1)
    used_at = UTCDateTimeField(db_default=Clock())
    wake_at = UTCDateTimeField(null=True, blank=True)
    wake_queue_id = models.BigIntegerField(null=True, blank=True)
    mean_cost = models.FloatField(null=True, blank=True)
    paused_until = UTCDateTimeField(null=True, blank=True)
    turns = models.JSONField(null=True, blank=True)
    last_tenant_id = models.BigIntegerField(null=True, blank=True)
    leader_id = models.BigIntegerField(null=True, blank=True)
    #: Only workers of 0.6.0 use it.
    bounds_at = UTCDateTimeField(null=True, blank=True)
    parked_from = TimestampOrNever(default=None, blank=True)
    first_job_id = models.BigIntegerField(null=True, blank=True)
    open_transaction_ids = IdentifierList(null=True, blank=True)
    next_transaction_id = models.BigIntegerField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."limit_key"'

    def __str__(self) -> str:
        return self.key


class EnqueueCount(models.Model):
    """The jobs of one enqueue call, which count towards their tenant's enqueue rate until ``expires_at``."""

    id = models.BigAutoField(primary_key=True)
    tenant = foreign_key("Tenant")
    expires_at = UTCDateTimeField()
    jobs = models.IntegerField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."enqueue_count"'

    def __str__(self) -> str:
        return f"{self.jobs} enqueued for tenant {self.tenant_id}"


class JobKey(models.Model):
    """The hash of a unique, debounce or idempotency key, and the last job that took it. The key may be free again."""

    id = models.UUIDField(primary_key=True)
    tenant = foreign_key("Tenant", null=True, blank=True)
    job_id = models.BigIntegerField(null=True, blank=True)
    held_until = UTCDateTimeField()
    request = models.UUIDField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."job_key"'

    def __str__(self) -> str:
        return f"key of job {self.job_id}"


class Installation(models.Model):
    """Installation-wide values: the salt of idempotency keys, and the minimum age for deleting audit entries.

    There is one row. Changing the salt or deleting the row changes the idempotency keys of stored jobs.
    """

    id = models.BigIntegerField(primary_key=True)
    key_salt = models.BigIntegerField()
    plain_keys_until = UTCDateTimeField()
    audit_min_days = models.IntegerField(null=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."installation"'

    def __str__(self) -> str:
        return "installation"


class EnqueueQuota(models.Model):
    """A copy of a quota in the settings, for the SQL function ``pgbroker.enqueue``."""

    pk = models.CompositePrimaryKey("owner", "kind", "name")
    owner = models.TextField()
    kind = models.TextField()
    name = models.TextField()
    maximum = models.BigIntegerField()
    per_seconds = models.FloatField(null=True, blank=True)
    is_large = models.BooleanField()

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."enqueue_quota"'

    def __str__(self) -> str:
        return f"{self.kind} of {self.name}"
