"""Four clients and two workers serve two tenants at once, each process with its own role.

Clients and handlers check every row that they read. Triggers, which know nothing of the policies, check every write.
"""

import json
import signal
from collections import Counter

import pytest
from django.db import transaction

from tests.row_level_security.roles import run_sql
from tests.stateful.test_job_lifecycle import DRILL_SECONDS
from tests.worker_processes.processes import ManageProcess, database_of_this_run

CLIENTS = ["producer", "producer", "operator", "reader"]

# A sequence counts the violations, because it also keeps those that are rolled back. The trigger's source must
# name no tenant: PostgreSQL quotes it in the error of a job that is cancelled while the trigger runs.
OBSERVE = """
insert into pgbroker.tenant (name) values ('acme'), ('globex');
create schema observer;
create table observer.forbidden (tenant, pattern) as
    values ('acme', 'globex|"tenant_id":3'), ('globex', 'acme|"tenant_id":2');
create sequence observer.foreign_writes;
create sequence observer.own_writes;
create or replace function newest_job() returns bigint security definer language sql
    as 'select last_value from pgbroker.job_id_seq';
create function observer.check_write() returns trigger security definer language plpgsql as $$
declare
    other text := (select pattern from observer.forbidden where tenant = current_setting('pgbroker.tenant', true));
begin
    if other is not null then
        perform nextval(case when concat(to_json(old), to_json(new)) ~ other
            then 'observer.foreign_writes' else 'observer.own_writes' end);
    end if;
    return null;
end $$;
do $$
declare
    name regclass;
begin
    for name in select oid from pg_class where relnamespace = 'pgbroker'::regnamespace and relkind = 'r' loop
        execute format('create trigger observe after insert or update or delete on %s '
            'for each row execute function observer.check_write()', name);
    end loop;
end $$;
"""

MISMATCHES = """
select id from pgbroker.archived_job as job
where arguments ->> 'owner' <> (select name from pgbroker.tenant where id = job.tenant_id)
union all
select job_id from pgbroker.job_tag as tag
join pgbroker.archived_job as job on job.id = job_id and job.tenant_id <> tag.tenant_id
union all
select job_id from pgbroker.job_dependency as edge
join pgbroker.archived_job as job on job.id = depends_on_job_id and job.tenant_id <> edge.tenant_id
"""


@pytest.fixture
def start(roles):
    started = []

    def start(role, *arguments):
        database = {**database_of_this_run(), "USER": roles.user(role), "PASSWORD": roles.password}
        more = {"DJANGO_SETTINGS_MODULE": "tests.row_level_security.load.settings"}
        started.append(ManageProcess(arguments, {"TENANCY": True, "HEARTBEAT_SECONDS": 10}, database, more))
        return started[-1]

    run_sql(OBSERVE)
    yield start
    for process in started:
        process.kill()
    run_sql("drop schema observer cascade")


@pytest.mark.parametrize(("writer", "violations"), [("acme", None), ("globex", 1)])
def test_the_triggers_count_foreign_writes(start, writer, violations):
    with transaction.atomic():
        run_sql(f"set local pgbroker.tenant = {writer}")
        run_sql("update pgbroker.tenant set name = name where name = 'acme'")
    assert run_sql("select pg_sequence_last_value('observer.foreign_writes')") == [(violations,)]


@pytest.mark.parametrize(
    "operations",
    [pytest.param(500, marks=pytest.mark.slow), pytest.param(int(DRILL_SECONDS * 500), marks=pytest.mark.drill)],
)
# On Python 3.15, asyncio logs the error of a sync_to_async call that ends just as its job's task is cancelled.
@pytest.mark.expects_errors("job.dead", "JobStopped", "QueryCanceled", "OperationalError")
def test_no_foreign_row_is_read_or_changed(start, operations):
    workers = [start("worker", "pgbroker_worker", "--concurrency=3").wait_until_ready() for _ in range(2)]
    code = "from tests.row_level_security.load.client import Client; Client({!r}, {}).run({})"
    clients = [
        start(role, "shell", "-c", code.format(role, seed, operations // len(CLIENTS)))
        for seed, role in enumerate(CLIENTS)
    ]
    counts = Counter()
    for client in clients:
        assert client.wait(300 + operations / 100) == 0, client.output
        counts.update(json.loads(client.lines[-1]))
    for worker in workers:
        worker.send(signal.SIGTERM)
        assert worker.wait() == 0
        assert "permission denied" not in worker.output

    writes = dict(run_sql("select sequencename, last_value from pg_sequences where schemaname = 'observer'"))
    errors = dict(run_sql("select error_class, count(*) from pgbroker.execution where outcome in (1, 2) group by 1"))
    print(counts, writes, errors)  # noqa: T201
    assert writes["foreign_writes"] is None
    assert run_sql(MISMATCHES) == []
    assert set(errors) == {None, "builtins.ValueError"}
    assert writes["own_writes"]
    assert counts["update"] > 10 * counts["update refused"]
    assert all(counts[name] for name in ("rows read", "enqueue", "act", "depend", "depend refused", "attach refused"))
