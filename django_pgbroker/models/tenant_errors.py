"""Error groups as a tenant sees them. The stored groups have the samples and counts of all tenants."""

from typing import Any

from django.db.models import QuerySet
from django.db.models.sql.datastructures import BaseTable

from django_pgbroker.domain.states import JobState
from django_pgbroker.models.broker_manager import BrokerManager
from django_pgbroker.tenancy import is_limited

_DEAD_LETTERS = f"pgbroker.archived_job where state = {JobState.DEAD:d} and fingerprint = member.fingerprint"

#: Error groups as a tenant sees them, since the stored groups have the samples and counts of all tenants.
#: Row-level security limits the rows that this reads. Only dead letters have an index to find a sample by.
_GROUPS = f"""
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
    group by fingerprint
) as member
cross join lateral (select * from {_DEAD_LETTERS} order by id desc limit 1) as latest
"""  # noqa: S608


class _TenantGroups(BaseTable):
    def as_sql(self, compiler: Any, connection: Any) -> tuple[str, tuple[()]]:
        alias = super().as_sql(compiler, connection)[0].split()[-1]
        return f"({_GROUPS}) {alias}", ()


class ErrorGroupManager(BrokerManager):
    def get_queryset(self) -> QuerySet[Any, Any]:
        rows = super().get_queryset()
        if is_limited():
            # The first table of a query is the one that the model's columns are read from.
            rows.query.join(_TenantGroups("tenant_error_group", None))
        return rows
