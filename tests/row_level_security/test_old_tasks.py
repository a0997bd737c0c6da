"""The worker's role can update every tenant's tasks of 0.4.0, and each tenant gets its own audit entry."""

from django_pgbroker import tenant
from django_pgbroker.models import AuditEntry
from tests.celery_broker.conftest import app, echo
from tests.celery_broker.test_old_tasks import LARGE, NEW, configure, make_updater, send_old
from tests.row_level_security.roles import run_sql

__all__ = ["app", "configure", "echo", "make_updater", "send_old"]


def test_the_tasks_of_all_tenants_move(send_old, make_updater, roles):
    with tenant("acme"):
        first = send_old(priority=9)
    with tenant("bolt"):
        second = send_old(LARGE, priority=9)
    updater = make_updater()

    with roles.login("worker"):
        updater.update()

    assert run_sql("select distinct name from pgbroker.job join pgbroker.queue on queue.id = queue_id") == [(NEW,)]
    for name, job_id in (("acme", first), ("bolt", second)):
        with roles.login("operator"), tenant(name):
            assert [each.target["jobs"] for each in AuditEntry.objects.filter(action="job.move")] == [[job_id]]
