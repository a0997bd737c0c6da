"""Every tenant's misplaced tasks move, and each tenant gets its own audit entry."""

import pytest

from django_pgbroker import all_tenants, tenant
from django_pgbroker.models import AuditEntry
from django_pgbroker.runtime.names import declare_names
from tests.celery_broker.conftest import app, echo
from tests.celery_broker.test_misplaced_tasks import LARGE, NEW, configure, migrate, send_old
from tests.row_level_security.roles import run_sql

__all__ = ["app", "configure", "echo", "send_old"]


@pytest.mark.parametrize("role", ["owner", "worker"])
def test_the_tasks_of_all_tenants_move(send_old, roles, role):
    with tenant("acme"):
        first = send_old(priority=9)
    with tenant("bolt"):
        second = send_old(LARGE, priority=9)
    if role == "worker":  # It is the first to store the default queue's name.
        run_sql("update pgbroker.queue set celery_name = null")

    with roles.login(role), all_tenants():
        declare_names("default") if role == "worker" else migrate()

    assert run_sql("select distinct name from pgbroker.job join pgbroker.queue on queue.id = queue_id") == [(NEW,)]
    for name, job_id in (("acme", first), ("bolt", second)):
        with roles.login("operator"), tenant(name):
            assert [each.target["jobs"] for each in AuditEntry.objects.filter(action="job.move")] == [[job_id]]
