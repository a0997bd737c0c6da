"""Metrics cover all tenants under row-level security."""

import pytest

from django_pgbroker import enqueue, job, tenant
from django_pgbroker.maintenance.statistics import StatSummarizer
from django_pgbroker.runtime.db.connections import open_gateway
from tests.metrics.scraping import scrape


@job("metrics.noop")
def noop():
    pass


@pytest.mark.parametrize("role", ["worker", "operator", "reader"])
def test_a_producers_cancellations_are_counted(roles, role):
    with roles.login("producer"):
        for name in ("acme", "globex"):
            with tenant(name):
                enqueue("metrics.noop")
                enqueue("metrics.noop").cancel()
    with roles.login("worker"):
        gateway = open_gateway("default", "test")
        with gateway.connection:
            assert StatSummarizer().tick(gateway, 1).moved == 1
    with roles.login(role):
        found = scrape()
    assert (found("jobs_cancelled_total"), found("jobs"), found("tenant_pending_jobs", tenant="acme")) == (2, 2, 1)
    assert found("jobs_enqueued_total") >= 4
