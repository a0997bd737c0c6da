"""Celery's worker under the database role ``worker``, with row-level security."""

import os
import signal

import pytest

from django_pgbroker import JobState, tenant
from django_pgbroker.models import ArchivedJob
from tests.celery_broker.helpers import job_of
from tests.celery_worker.workers import WAIT, disconnect_relay, final_state
from tests.fixtures.worker_logs import KILLED_CHILD_ERRORS
from tests.row_level_security.roles import applied_roles, roles, run_sql

__all__ = ["applied_roles", "roles"]

pytestmark = pytest.mark.slow


@pytest.mark.expects_errors(*KILLED_CHILD_ERRORS)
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

    with tenant("acme"):
        site.begin("retrying", "retry_and_wait")
        os.kill(int((site.folder / "process").read_text()), signal.SIGKILL)
        site.wait_for("retry 1")
        limited = [site.send("limited", priority=1) for _ in range(2)]

    disconnect_relay()
    with roles.login("operator"):
        app.control.rate_limit("limited", "100/s")
        assert [each.get(**WAIT) for each in limited] == ["ran"] * 2
        assert app.control.ping(limit=1, timeout=60) == [{worker.node: {"ok": "pong"}}]
        app.control.shutdown()
        disconnect_relay()
    assert worker.wait() == 0
    assert not worker.has_logged("permission denied")
