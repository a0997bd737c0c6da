"""A recorder under the database role ``worker``, with row-level security."""

import pytest

from django_pgbroker import redrive_jobs, tenant
from django_pgbroker.models import DeadLetter
from tests.celery_recording.test_workers import make_fleet, redis, wait_for_totals
from tests.row_level_security.roles import applied_roles, roles

__all__ = ["applied_roles", "make_fleet", "redis", "roles"]

pytestmark = pytest.mark.slow


def test_each_tenant_sees_and_redrives_its_own_dead_letter(redis, site, roles, make_fleet):
    fleet = make_fleet(redis.url, TENANCY=True, TENANTS={"acme": {"concurrency": 1}})
    with roles.login("worker"):
        worker = fleet.start()
    for name in ("acme", "globex"):
        with tenant(name):
            fleet.send("fail_once", name)
    wait_for_totals(failed=2, dead=2)

    for name in ("acme", "globex"):
        with roles.login("operator"), tenant(name):
            redrive_jobs([DeadLetter.objects.get().id], actor="ops")
        site.wait_for(name, times=2)

    wait_for_totals(failed=2, dead=2, completed=2)
    assert not worker.has_logged("permission denied")
