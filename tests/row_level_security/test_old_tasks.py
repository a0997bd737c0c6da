"""Every tenant's tasks of 0.4.0 move, and each tenant gets its own audit entry."""

from django_pgbroker import tenant
from django_pgbroker.models import AuditEntry
from tests.celery_broker.conftest import app, echo
from tests.celery_broker.test_old_tasks import LARGE, NEW, configure, migrate, send_old
from tests.row_level_security.roles import run_sql

__all__ = ["app", "configure", "echo", "send_old"]


def test_the_tasks_of_all_tenants_move(send_old, roles):
    with tenant("acme"):
        first = send_old(priority=9)
    with tenant("bolt"):
        second = send_old(LARGE, priority=9)

    with roles.login("owner"):
        migrate()

    assert run_sql("select distinct name from pgbroker.job join pgbroker.queue on queue.id = queue_id") == [(NEW,)]
    for name, job_id in (("acme", first), ("bolt", second)):
        with roles.login("operator"), tenant(name):
            assert [each.target["jobs"] for each in AuditEntry.objects.filter(action="job.move")] == [[job_id]]
