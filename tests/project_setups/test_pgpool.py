"""Behind Pgpool-II, neither the queue nor a query with ``TENANCY`` reads from the standby."""

from contextlib import ExitStack, nullcontext, suppress
from itertools import product

import pytest
from django.contrib.auth.models import Group
from django.db import DataError, connection, transaction

from django_pgbroker import JobState, tenant
from tests.pgbouncer.conftest import routed_through
from tests.row_level_security.roles import run_sql
from tests.tenant_context.conftest import SETTING, read_setting
from tests.worker.handlers import declare
from tests.worker_processes.processes import ManageProcess

__all__ = ["declare"]

pytestmark = pytest.mark.drill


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


@pytest.mark.parametrize("options", ["", "statement_level_load_balance = on", "disable_load_balance_on_write = off"])
@pytest.mark.parametrize("binds_on_server", [False, True])
def test_a_read_has_only_its_own_tenant(start_pgpool, settings, options, binds_on_server):
    def copy():
        with connection.cursor() as cursor, cursor.copy(f"copy ({SETTING}) to stdout") as rows:
            return [*rows.rows()].pop()[0]

    def stream():
        with connection.cursor() as cursor:
            return [*cursor.stream(SETTING)].pop()[0]

    settings.PGBROKER = {"TENANCY": True}
    with ExitStack() as cleanup, routed_through(start_pgpool(cleanup, options)):
        connection.settings_dict["OPTIONS"] = {"server_side_binding": binds_on_server}
        for read, block in product([read_setting, copy, stream], [nullcontext, transaction.atomic]):
            run_sql("set pgbroker.tenant = 'left over'")
            with tenant("acme"), block():
                assert read() == "acme", (read, block)
            with block():
                assert read() == "", (read, block)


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
