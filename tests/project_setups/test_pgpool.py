"""Behind Pgpool-II, the site keeps reading from its standby, and the queue never does."""

from contextlib import ExitStack, suppress

import pytest
from django.contrib.auth.models import Group
from django.db import DataError, connection, transaction

from django_pgbroker import JobState, tenant
from tests.pgbouncer.conftest import routed_through
from tests.row_level_security.roles import run_sql
from tests.worker.handlers import declare
from tests.worker_processes.processes import ManageProcess

__all__ = ["declare"]

pytestmark = pytest.mark.drill

STATE = "select current_setting('transaction_read_only') = 'on', current_setting('pgbroker.tenant')"


@pytest.fixture
def pgpool(start_pgpool, settings):
    settings.PGBROKER = {"TENANCY": True}
    with ExitStack() as cleanup, routed_through(pgpool := start_pgpool(cleanup)):
        yield pgpool


@pytest.mark.parametrize("is_shared", [None, True])
def test_a_nested_atomic_block_rolls_back(pgpool, settings, is_shared):
    settings.PGBROKER = {"TENANCY": True, "TRANSACTION_POOLER": is_shared}
    with transaction.atomic():
        with suppress(DataError), transaction.atomic():
            Group.objects.create(name="undone")
            run_sql("select 1 / 0")
        Group.objects.create(name="kept")
        assert [each.name for each in Group.objects.all()] == ["kept"]


@pytest.mark.parametrize("binds_on_server", [False, True])
def test_reads_without_a_tenant_go_to_the_standby_and_see_no_tenant(pgpool, binds_on_server):
    connection.settings_dict["OPTIONS"] = {"server_side_binding": binds_on_server}
    for _ in range(40):  # More than Pgpool-II has processes. It announces another ID when it reuses a session.
        run_sql("set pgbroker.tenant = 'left over'")
        with tenant("acme"):
            assert run_sql(STATE)[0][1] == "acme"
        assert run_sql(STATE) == [(True, "")]
        connection.close()


def test_jobs_run_while_the_standby_is_behind(pgpool, declare):
    pgpool.on_standby("select pg_wal_replay_pause()")
    with tenant("acme"):
        handles = declare("site.save", queue="jobs")(lambda name: None).enqueue_many(
            [{"name": str(number)} for number in range(20)]
        )
        environment = {"DJANGO_SETTINGS_MODULE": "tests.project_setups.site.settings", "SCENARIO_SETUP": "pgpool"}
        command = ("pgbroker_worker", "--queues", "jobs", "--until-empty")
        worker = ManageProcess(command, {"TENANCY": True}, pgpool.database, environment)
        try:
            assert worker.wait() == 0, worker.output
        finally:
            worker.kill()
        assert {each.status() for each in handles} == {JobState.COMPLETED}
