"""Circuit breakers and error groups."""

from collections.abc import Sequence
from typing import Any

from django.db import models
from django.db.models import QuerySet
from django.db.models.sql.datastructures import BaseTable
from django.utils.translation import gettext
from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.actions import permissions_of
from django_pgbroker.domain.failures.breakers import BreakerState
from django_pgbroker.domain.formatting import short_class_name
from django_pgbroker.domain.states import JobState
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.fields import UTCDateTimeField, foreign_key
from django_pgbroker.models.identifiers import IdentifierList
from django_pgbroker.models.managers import BrokerManager
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.tenancy import active_scope


class Breaker(models.Model):
    """A circuit breaker for job types or a queue, shared by all workers: its declared rules, state and counters.

    The ``window_`` counters cover the current half of the sliding window, and the ``before_`` counters the previous
    half. ``probes_at`` is when an open breaker becomes half-open, or null if an operator holds it open.
    """

    id = models.BigAutoField(primary_key=True)
    name = models.TextField(unique=True)
    queue = foreign_key("Queue", null=True, blank=True)
    job_type_ids = IdentifierList(default=list)
    failure_count = models.IntegerField()
    failure_share = models.FloatField()
    window_seconds = models.FloatField()
    open_seconds = models.FloatField()
    probe_count = models.SmallIntegerField()
    state = models.SmallIntegerField(choices=[(state.value, state.label) for state in BreakerState], default=0)
    changed_at = UTCDateTimeField(db_default=Clock())
    changed_by = models.TextField(null=True, blank=True)
    change_reason = models.TextField(null=True, blank=True)
    probes_at = UTCDateTimeField(null=True, blank=True)
    probe_ids = IdentifierList(default=list)
    window_began_at = UTCDateTimeField(db_default=Clock())
    window_failures = models.BigIntegerField(default=0)
    window_successes = models.BigIntegerField(default=0)
    before_failures = models.BigIntegerField(default=0)
    before_successes = models.BigIntegerField(default=0)
    created_at = UTCDateTimeField(db_default=Clock())
    declared_at = UTCDateTimeField(db_default=Clock())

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


class BreakerChange(models.Model):
    """A state change of a circuit breaker. ``actor`` is null if the change was automatic."""

    id = models.BigAutoField(primary_key=True)
    breaker = foreign_key("Breaker", related_name="changes")
    occurred_at = UTCDateTimeField(db_default=Clock())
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


_IS_ACTIVE = "tenant_id = any (array(select id from pgbroker.tenant where name = any (%s)))"
_DEAD_LETTERS = (
    f"pgbroker.archived_job where state = {JobState.DEAD:d} and fingerprint = member.fingerprint "
    f"and nullif({_IS_ACTIVE}, false) is not null"
)

#: Error groups as a tenant sees them, since the stored groups have the samples and counts of all tenants.
#: Only dead letters have an index to find a sample by.
_TENANT_GROUPS = f"""
select
    member.*, coalesce(latest.error_class, '') as error_class, latest.error_message as message,
    latest.id as last_job_id, latest.finished_at as sampled_at,
    (select finished_at from {_DEAD_LETTERS} order by id limit 1) as first_seen_at,
    (
        select traceback from pgbroker.execution
        where job_id = latest.id and fingerprint = member.fingerprint
        order by lease_token desc limit 1
    ) as traceback,
    null::timestamptz as muted_at, null as muted_by, null as mute_reason,
    null::timestamptz as quarantined_at, null as quarantined_by, null as quarantine_reason,
    null::timestamptz as noted_at, null as noted_by, null as note
from (
    select fingerprint, max(last_seen_at) as last_seen_at, sum(seen_count)::bigint as seen_count,
        sum(dead_count)::bigint as dead_count
    from pgbroker.error_group_member
    where {_IS_ACTIVE}
    group by fingerprint
) as member
cross join lateral (select * from {_DEAD_LETTERS} order by id desc limit 1) as latest
"""  # noqa: S608


class _TenantGroups(BaseTable):
    def as_sql(self, compiler: Any, connection: Any) -> Any:
        alias = super().as_sql(compiler, connection)[0].split()[-1]
        return f"({_TENANT_GROUPS}) {alias}", (list(active_scope.get().names),) * _TENANT_GROUPS.count("%s")


class ErrorGroupManager(BrokerManager):
    def get_queryset(self) -> QuerySet[Any, Any]:
        rows = super().get_queryset()
        if active_scope.get().names:
            # The first table of a query is the one that the model's columns are read from.
            rows.query.join(_TenantGroups("tenant_error_group", None))
        return rows


class ErrorGroup(models.Model):
    """The errors that share a fingerprint, and whether an operator has muted, quarantined or annotated them.

    Maintenance updates the counts every few seconds. ``dead_count`` is the current number of dead letters.
    """

    fingerprint = models.BigIntegerField(primary_key=True)
    error_class = models.TextField()
    message = models.TextField(null=True, blank=True)
    traceback = models.TextField(null=True, blank=True)
    sampled_at = UTCDateTimeField(null=True, blank=True)
    first_seen_at = UTCDateTimeField()
    last_seen_at = UTCDateTimeField()
    last_job_id = models.BigIntegerField()
    seen_count = models.BigIntegerField(default=0)
    dead_count = models.BigIntegerField(default=0)
    muted_at = UTCDateTimeField(null=True, blank=True)
    muted_by = models.TextField(null=True, blank=True)
    mute_reason = models.TextField(null=True, blank=True)
    quarantined_at = UTCDateTimeField(null=True, blank=True)
    quarantined_by = models.TextField(null=True, blank=True)
    quarantine_reason = models.TextField(null=True, blank=True)
    note = models.TextField(null=True, blank=True)
    noted_at = UTCDateTimeField(null=True, blank=True)
    noted_by = models.TextField(null=True, blank=True)

    #: The admin annotates this.
    job_type_names: Sequence[str] = ()

    objects = ErrorGroupManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."error_group"'
        permissions = permissions_of("error")
        verbose_name = _("error group")
        verbose_name_plural = _("error groups")

    def __str__(self) -> str:
        error = short_class_name(self.error_class) or gettext("Unknown error")
        job_types = sorted(set(filter(None, self.job_type_names)))
        if not job_types:
            return error
        values = {"error": error, "job_type": job_types[0]}
        if len(job_types) == 1:
            return gettext("%(error)s in %(job_type)s") % values
        return gettext("%(error)s in %(job_type)s and other job types") % values


class ErrorGroupMember(models.Model):
    """An error group's counts for one tenant, queue and job type."""

    id = models.BigAutoField(primary_key=True)
    fingerprint = models.BigIntegerField()
    tenant = foreign_key("Tenant")
    queue = foreign_key("Queue")
    job_type = foreign_key("JobType", verbose_name="job type")
    last_seen_at = UTCDateTimeField()
    seen_count = models.BigIntegerField(default=0)
    dead_count = models.BigIntegerField(default=0)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."error_group_member"'
        verbose_name = "error group member"
        verbose_name_plural = "error group members"

    def __str__(self) -> str:
        return f"{self.seen_count} of {self.fingerprint:016x}"


class ErrorDelta(models.Model):
    """The errors from one acknowledgement or action, until maintenance adds them to their group.

    ``seen`` is the number of new errors. ``died`` is the change in the number of dead letters, and can be negative.
    """

    id = models.BigAutoField(primary_key=True)
    fingerprint = models.BigIntegerField()
    tenant = foreign_key("Tenant")
    queue = foreign_key("Queue")
    job_type = foreign_key("JobType", verbose_name="job type")
    seen = models.BigIntegerField()
    died = models.BigIntegerField()
    occurred_at = UTCDateTimeField()
    job_id = models.BigIntegerField()
    lease_token = models.BigIntegerField(null=True, blank=True)

    objects = BrokerManager()

    class Meta:
        managed = False
        required_db_vendor = "postgresql"
        db_table = '"pgbroker"."error_delta"'
        verbose_name = "error count update"
        verbose_name_plural = "error count updates"

    def __str__(self) -> str:
        return f"{self.seen} of {self.fingerprint:016x}"
