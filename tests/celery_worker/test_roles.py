"""Celery's worker under the database role ``worker``, with row-level security."""

import pytest

from django_pgbroker import JobState, tenant
from django_pgbroker.models import ArchivedJob
from tests.celery_broker.helpers import job_of
from tests.celery_worker.workers import WAIT, disconnect_relay, final_state
from tests.row_level_security.roles import applied_roles, roles, run_sql

__all__ = ["applied_roles", "roles"]

pytestmark = [pytest.mark.slow, pytest.mark.extended]


def test_the_worker_role_runs_the_tasks_of_every_tenant(app, site, roles):
    with roles.login("worker"):
        worker = site.start("-c 2", TENANCY=True)
    users = run_sql(
        "select distinct usename from pg_stat_activity where application_name like %s", [f"pgbroker %{worker.node}%"]
    )
    assert users == [(roles.user("worker"),)]

    for name in ("acme", "globex"):
        with roles.login("producer"), tenant(name):
            sent = site.send("describe"), site.send("retry", []), site.send("spawn"), site.send("fail", 1)
        described, retried, parent, failed = sent
        with tenant(name):
            assert (described.get(**WAIT)["tenant"], retried.get(**WAIT)) == (name, [0, 1])
            child = app.AsyncResult(parent.get(**WAIT))
            assert (final_state(child), final_state(failed)) == (JobState.COMPLETED, JobState.DEAD)
            assert ArchivedJob.objects.get(id=job_of(child).id).tenant.name == name

    disconnect_relay()
    with roles.login("operator"):
        assert app.control.ping(limit=1, timeout=60) == [{worker.node: {"ok": "pong"}}]
        app.control.shutdown()
        disconnect_relay()
    assert worker.wait() == 0
    assert not worker.has_logged("permission denied")
