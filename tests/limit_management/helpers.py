"""Declared limits, and jobs that use their keys, for the tests of the operator's tools."""

from collections.abc import Iterator
from typing import Any

import pytest
from django.db import connection

from django_pgbroker import Concurrency, RateLimit, job
from django_pgbroker.domain.limits.rules import LimitKind
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.models import Job, Limit, LimitKey
from django_pgbroker.registry import registry
from django_pgbroker.runtime.declarations import sync_limits
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.store.statement import expand
from tests import factories

EXPORT = "shop.export:{account}"


@pytest.fixture
def shop(db: None) -> Iterator[None]:
    """Declare a concurrency limit with a key, a shared rate limit, and a job type without limits."""

    @job("shop.export", concurrency=Concurrency(2, key="{account}"))
    def export(account: str) -> None: ...

    @job("shop.charge", rate_limit=RateLimit(10, per=3_600, burst=3, name="stripe"))
    def charge() -> None: ...

    @job("shop.plain")
    def plain() -> None: ...

    declare_names("default", ["default", "mail"])
    sync_limits("default")
    factories.TenantFactory(name="acme")
    yield
    for name in ("shop.export", "shop.charge", "shop.plain"):
        registry.forget(name)


def values(name: str) -> dict[str, tuple[Any, ...]]:
    """Return the values in effect by kind."""
    return {LimitKind(each.kind).label: tuple(each.value[1:]) for each in Limit.objects.filter(name=name)}


def pending(job_type: str = "shop.export", account: str = "a", **fields: Any) -> Job:
    return factories.JobFactory(
        job_type=factories.JobTypeFactory(name=job_type), payload__arguments={"account": account}, **fields
    )


def key_of(row: Job, name: str | None) -> LimitKey:
    """Return the job's key for a limit, or its sequence for ``None``, as a claim would create it."""
    limit_id = name and Limit.objects.get(name=name).pk
    with connection.cursor() as cursor:
        keys = expand("{{ job_keys(array[%s::bigint]) }}")
        cursor.execute(f"select limit_id, key_id, tenant_id, key from ({keys}) as keys", [row.pk])
        [(pk, tenant_id, key)] = [rest for found, *rest in cursor.fetchall() if found == limit_id]
    return LimitKey.objects.get_or_create(pk=pk, limit_id=limit_id, tenant_id=tenant_id, key=key[:200])[0]


def running(name: str | None = EXPORT, **fields: Any) -> Job:
    row = pending(running=True, **fields)
    key = key_of(row, name)
    LimitKey.objects.filter(pk=key.pk).update(job_ids=[*key.job_ids, row.pk])
    return row


def parked(name: str | None = EXPORT, reason: ParkedReason = ParkedReason.LIMIT, **fields: Any) -> Job:
    row = pending(**fields)
    Job.objects.filter(pk=row.pk).update(state=JobState.PARKED, parked_reason=reason, parked_on=key_of(row, name).pk)
    return row
