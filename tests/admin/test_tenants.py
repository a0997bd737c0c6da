"""The tenants page: counts, limits, quotas and the button that sets limits."""

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from django_pgbroker.domain.limits.rules import LimitKind
from django_pgbroker.models import AuditEntry, LegalHold, Limit
from django_pgbroker.operations.queries import job_finder, tenants
from tests.admin.pages import detail_url, list_url
from tests.admin.test_dashboard import href
from tests.factories import ArchivedJobFactory, JobFactory, LimitFactory, TenantFactory
from tests.messages import mentions

pytestmark = [pytest.mark.django_db, pytest.mark.oldest]


def page_of(client, **params):
    return client.get(list_url("tenant"), params).context["cl"]


def counts(client):
    return {row.name: tuple(map(str, row.status[:3])) for row in page_of(client).result_list}


def add_jobs(name, waiting, running, dead):
    JobFactory.create_batch(waiting, tenant__name=name)
    JobFactory.create_batch(running, tenant__name=name, running=True)
    ArchivedJobFactory.create_batch(dead, tenant__name=name, dead=True)
    ArchivedJobFactory(tenant__name=name)


def test_counts_link_to_the_jobs_of_each_tenant(operator):
    add_jobs("default", 1, 2, 1)
    add_jobs("acme", 3, 1, 2)
    TenantFactory(name="idle")

    assert counts(operator) == {"default": ("1", "2", "1"), "acme": ("3", "1", "2"), "idle": ("0", "0", "0")}
    page = page_of(operator, q="ACM")
    [acme] = page.result_list
    for column, count in (("waiting", 4), ("running", 1), ("dead", 2)):
        jobs = operator.get(href(getattr(page.model_admin, column)(acme))).context["cl"].result_list
        assert [job.tenant_id for job in jobs] == [acme.pk] * count


def test_the_link_finds_old_dead_letters_behind_those_of_other_tenants(operator, monkeypatch):
    monkeypatch.setattr(job_finder, "SCAN_ROWS", dict.fromkeys(job_finder.SCAN_ROWS, 2))
    dead = ArchivedJobFactory(tenant__name="acme", dead=True)
    ArchivedJobFactory.create_batch(3, dead=True)

    page = operator.get(list_url("deadletter"), {"tenant": dead.tenant_id}).context["cl"]

    assert [job.pk for job in page.result_list] == [dead.pk]


def test_large_counts_are_lower_bounds(operator, monkeypatch):
    monkeypatch.setattr(tenants, "MAX_COUNTED", 2)
    monkeypatch.setattr(tenants, "MAX_SHARED", 2)
    add_jobs("acme", 3, 3, 2)
    add_jobs("default", 3, 0, 3)

    assert counts(operator) == {"default": ("2+", "0+", "2+"), "acme": ("2+", "2+", "2")}


def test_the_number_of_queries_does_not_depend_on_the_tenants(operator):
    def count_queries():
        with CaptureQueriesContext(connection) as queries:
            page_of(operator)
        return len(queries)

    few = count_queries()
    for number in range(55):
        TenantFactory(name=f"tenant-{number}")

    assert count_queries() <= few
    older = operator.get(list_url("tenant") + page_of(operator).older_query).context["cl"]
    assert older.result_list[-1].name == "default"


def test_limits_set_on_the_page_replace_those_for_every_tenant(operator):
    acme = TenantFactory(name="acme")
    LimitFactory(maximum=5)

    response = operator.post(f"{list_url('tenant')}{acme.pk}/set/", {"confirmed": "1", "concurrency": 2, "weight": 7})

    assert response.url == detail_url("tenant", acme.pk)
    rows = page_of(operator).result_list
    assert {row.name: {kind: each.maximum for kind, each in row.status.limits.items()} for row in rows} == {
        "acme": {LimitKind.CONCURRENCY: 2, LimitKind.WEIGHT: 7},
        "default": {LimitKind.CONCURRENCY: 5},
    }
    page = operator.get(response.url).text
    assert detail_url("limit", Limit.objects.get(maximum=7).pk) in page
    assert detail_url("auditentry", AuditEntry.objects.get().pk) in page


def test_each_part_needs_its_permission(operator, staff_with, settings):
    acme = TenantFactory(name="<i>acme")
    settings.PGBROKER = {"TENANTS": {"*": {"max_pending": 731}}}
    LimitFactory()
    LegalHold.objects.create(tenant=acme, placed_by="ada", reason="case-2291")
    viewer, url = staff_with("view_tenant"), detail_url("tenant", acme.pk)

    for client, is_shown in ((operator, True), (viewer, False)):
        page = client.get(url).text
        assert [part in page for part in ("?tenant=", "tenant:*", "case-2291", "/set/")] == [is_shown] * 4
        assert mentions(page, 731)
        listing = client.get(list_url("tenant")).text
        assert [part in listing for part in ("?tenant=", "tenant:*")] == [is_shown] * 2
        assert "<i>acme" not in page + listing
    assert viewer.post(f"{list_url('tenant')}{acme.pk}/set/", {"confirmed": "1", "weight": 7}).status_code == 403
