"""A tenant setting survives on a pooled connection."""

from contextlib import ExitStack

import psycopg
import pytest
from django.db import connection

from django_pgbroker.models import ArchivedJob, Job
from tests.pgbouncer.conftest import routed_through, start_bouncer
from tests.row_level_security.roles import applied_roles, roles, run_sql
from tests.tenant_context.conftest import SETTING

__all__ = ["applied_roles", "roles", "start_bouncer"]

pytestmark = pytest.mark.slow

#: The policy in docs/advanced/tenants.md.
INVOICES = """
create table invoice as select * from unnest(array['a', 'b']) as tenant;
alter table invoice enable row level security, force row level security;
create policy tenant_isolation on invoice using (tenant = current_setting('pgbroker.tenant', true));
"""

ENDINGS = ["select 1", "select 1 / 0", "select pg_sleep(60)", "select pg_terminate_backend(pg_backend_pid())", "begin"]


@pytest.fixture(params=["persistent", "pool", "pgbouncer"])
def connect_as_worker(request, roles, settings, start_bouncer):
    def connect(stack):
        stack.enter_context(roles.login("worker"))
        if request.param == "pgbouncer":
            settings.PGBROKER = {**settings.PGBROKER, "TRANSACTION_POOLER": True}
            stack.enter_context(routed_through(start_bouncer(2)))
        elif request.param == "pool":
            patch = stack.enter_context(pytest.MonkeyPatch.context())
            patch.setitem(connection.settings_dict, "CONN_MAX_AGE", 0)
            patch.setitem(connection.settings_dict["OPTIONS"], "pool", {"min_size": 1, "max_size": 4})
            stack.callback(connection.close_pool)
            stack.callback(connection.close)

    run_sql(INVOICES)
    yield connect
    run_sql("drop table invoice")


def test_no_tenant_survives_its_job(connect_as_worker, declare, run_until_empty):
    seen = []

    @declare(max_attempts=1)
    def look(ctx, then="select 1"):
        invoices = [name for (name,) in run_sql("select tenant from invoice")]
        [session] = psycopg.Cursor(connection.connection).execute(SETTING).fetchone()
        seen.append((ctx.tenant, invoices, Job.objects.values("tenant_id").distinct().count(), session))
        run_sql(then)

    for ending in ENDINGS:
        look.using(tenant="a", timeout=2 if "sleep" in ending else 60).enqueue(then=ending)
        look.using(tenant="b").enqueue()
        look.enqueue()
    with ExitStack() as stack:
        connect_as_worker(stack)
        run_until_empty(concurrency=1)
        assert not ArchivedJob.objects.exists()

    assert sorted(seen) == sorted([("a", ["a"], 1, ""), ("b", ["b"], 1, ""), ("default", [], 1, "")] * len(ENDINGS))
    assert ArchivedJob.objects.filter(reason__isnull=False, tenant__name="a").count() == len(ENDINGS) - 1
