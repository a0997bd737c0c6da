"""Create, fill and drop the temporary database that a benchmark uses on the project's server."""

import json
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from typing import Any

from django.conf import settings
from django.db import Error, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.test.utils import override_settings

from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.runtime.db.notifier import close_notifier
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.store.claim import claim_jobs
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.names import find_job_type_ids, find_queue_ids
from django_pgbroker.worker.platforms import refuse_windows
from example_project.bench.handlers import do_nothing, make_arguments
from example_project.bench.interrupts import no_interrupts
from example_project.bench.report import BenchError

QUEUE = "bench"
SMALL_QUEUE = "bench_small"
JOB_TYPE = "pgbroker_bench.job"
HELD_TYPE = "pgbroker_bench.held"

#: The number of jobs per insert, which takes about a second.
CHUNK = 100_000

_CLOSE_SECONDS = 5.0

_SEED = """
with given as materialized (
    select nextval('pgbroker.job_id_seq') as id, number, (
        select array(select id from pgbroker.tenant where name = any (%(tenants)s::text[]) order by id)
    )[1 + mod(number, %(tenant_count)s)] as tenant_id
    from generate_series(1, %(jobs)s::bigint) as number
),
payload as (
    insert into pgbroker.job_payload (job_id, arguments)
    select id, %(arguments)s::jsonb -> mod(number, %(keys)s)::int from given
)
insert into pgbroker.job (
    id, tenant_id, fair_tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, state
)
overriding system value
select id, tenant_id, case when (select is_fair from pgbroker.queue where id = %(queue_id)s) then tenant_id end,
    %(queue_id)s::bigint, %(job_type_id)s::bigint,
    pgbroker.clock(), pgbroker.clock(), pgbroker.clock() + number * interval '1 microsecond', 0
from given
"""

#: Add an open breaker, with 500 pending jobs and the rest already parked.
_ADD_SUSPENDED = """
with held as (
    insert into pgbroker.breaker (
        name, job_type_ids, failure_count, failure_share, window_seconds, open_seconds, probe_count, state
    )
    select concat('type:', name), array[id], 5, 0.5, 60, 60, 1, 1
    from pgbroker.job_type
    where name = %(held_type)s
    on conflict (name) do update set state = 1
    returning job_type_ids[1] as type_id
)
insert into pgbroker.job (
    tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, state, parked_reason, parked_on
)
select tenant_id, queue_id, held.type_id, created_at, available_at, claim_order,
    case when number <= 500 then 0 else 4 end, case when number > 500 then 6 end,
    case when number > 500 then -held.type_id end
from (select *, row_number() over (order by id) as number from pgbroker.job) as job
cross join held
"""

_EMPTY = (
    "truncate pgbroker.job, pgbroker.job_payload, pgbroker.archived_job, pgbroker.execution, pgbroker.stat_minute",
    "vacuum (analyze) pgbroker.job, pgbroker.job_payload",
)

#: migrate syncs the project's schedules, and none of them may become due here.
_DELETE_SCHEDULES = "truncate pgbroker.schedule, pgbroker.schedule_run restart identity"

_DELETE_LIMITS = "truncate pgbroker.job_limit, pgbroker.limit_job_type, pgbroker.limit_key"

_MAY_CHECKPOINT = "select pg_has_role('pg_checkpoint', 'member')"

_TERMINATE_SESSIONS = """
select pg_terminate_backend(pid, 5000) from pg_stat_activity
where datname = current_database() and pid <> pg_backend_pid() and backend_type = 'client backend'
    and usename = current_user
"""


def settings_for_bench(**changes: Any) -> override_settings:
    """Return the project's settings without its queues and tenants, with notifications on and ``changes`` applied.

    ``DEBUG`` is off, because Django would keep the text of every statement.
    """
    ignored = ("QUEUES", "ROUTES", "TENANTS", "TENANCY", "STAFF_TENANTS")
    given = {key: value for key, value in getattr(settings, "PGBROKER", {}).items() if key not in ignored}
    return override_settings(DEBUG=False, PGBROKER={**given, "LISTEN": True, **changes})


@contextmanager
def scratch_database(alias: str) -> Iterator[Gateway]:
    """Point ``alias`` at a new, migrated database, yield a connection to it, and drop it afterwards.

    Raises:
        BenchError: The role may not create databases.
    """
    refuse_windows()
    if not registry.knows(JOB_TYPE):
        registry.register(JobType(name=JOB_TYPE, handler=do_nothing, queue=QUEUE))
    with settings_for_bench(), _temporary_database(alias):
        declare_names(alias, [QUEUE, SMALL_QUEUE])
        gateway = open_bench_gateway(alias)
        try:
            gateway.connection.execute(_DELETE_SCHEDULES, prepare=False)
            yield gateway
        finally:
            gateway.connection.close()


@contextmanager
def _temporary_database(alias: str) -> Iterator[None]:
    wrapper = connections[alias]
    name, test_settings = wrapper.settings_dict["NAME"], wrapper.settings_dict["TEST"]
    scratch_name = f"pgbroker_bench_{os.getpid()}"
    wrapper.settings_dict["TEST"] = {**test_settings, "NAME": scratch_name}
    try:
        _create(wrapper)
        yield
    finally:
        with no_interrupts():
            close_notifier(_CLOSE_SECONDS)
            is_sure_to_exist = wrapper.settings_dict["NAME"] == scratch_name
            with nullcontext() if is_sure_to_exist else suppress(Error):
                _drop(wrapper, scratch_name, name)
            wrapper.settings_dict.update(NAME=name, TEST=test_settings)


def _create(wrapper: BaseDatabaseWrapper) -> None:
    try:
        wrapper.creation.create_test_db(verbosity=0, autoclobber=True, serialize=False)
    except SystemExit:
        # Django's test runner code exits if CREATE DATABASE fails.
        raise BenchError(
            "Could not create the temporary database (see the error above). The database role needs CREATEDB."
        ) from None


def _drop(wrapper: BaseDatabaseWrapper, scratch_name: str, name: str) -> None:
    wrapper.close()
    wrapper.settings_dict["NAME"] = scratch_name
    with wrapper.cursor() as cursor:
        cursor.execute(_TERMINATE_SESSIONS)
    wrapper.creation.destroy_test_db(name, verbosity=0)


def empty_tables(gateway: Gateway) -> None:
    """Delete all jobs and history. If the role may, run a checkpoint so that no writes are left pending."""
    for command in _EMPTY:
        gateway.connection.execute(command, prepare=False)
    if gateway.connection.execute(_MAY_CHECKPOINT, prepare=False).fetchall() == [(True,)]:
        gateway.connection.execute("checkpoint", prepare=False)


def reset_limits(gateway: Gateway, *, is_fair: bool) -> None:
    """Delete all limits, and set whether the queue is fair. Workers declare their limits when they start."""
    gateway.connection.execute(_DELETE_LIMITS, prepare=False)
    gateway.connection.execute("update pgbroker.queue set is_fair = %s where name = %s", [is_fair, QUEUE])


def add_tenants(gateway: Gateway, count: int) -> list[str]:
    """Create ``count`` tenants and return their names."""
    names = [f"bench{number}" for number in range(count)]
    gateway.connection.execute(
        "insert into pgbroker.tenant (name) select unnest(%s::text[]) on conflict do nothing", [names], prepare=False
    )
    return names


def add_jobs(
    gateway: Gateway,
    jobs: int,
    queue: str = QUEUE,
    log: Callable[[str], None] = lambda _: None,
    *,
    job_type: str = JOB_TYPE,
    tenants: Sequence[str] = (DEFAULT_TENANT,),
    keys: int = 1,
) -> None:
    """Insert pending jobs in chunks, and log progress after each million.

    The jobs rotate through ``tenants``, and through ``keys`` different recipients.
    """
    params = {
        "arguments": json.dumps([make_arguments(key) for key in range(keys)]),
        "keys": keys,
        "tenants": list(tenants),
        "tenant_count": len(tenants),
        "queue_id": find_queue_ids(gateway, [queue])[queue],
        "job_type_id": find_job_type_ids(gateway, [job_type])[job_type],
    }
    for done in range(0, jobs, CHUNK):
        gateway.connection.execute(_SEED, {**params, "jobs": min(CHUNK, jobs - done)}, prepare=False)
        if done and done % 1_000_000 == 0:
            log(f"created {done:,} of {jobs:,} jobs")


def add_suspended_jobs(gateway: Gateway) -> None:
    """For each existing job, add a job of another type that is suspended by an open breaker."""
    named = "insert into pgbroker.job_type (name) values (%s) on conflict do nothing"
    gateway.connection.execute(named, [HELD_TYPE], prepare=False)
    gateway.connection.execute(_ADD_SUSPENDED, {"held_type": HELD_TYPE}, prepare=False)


def seed(gateway: Gateway, jobs: int, log: Callable[[str], None] = lambda _: None, **spread: Any) -> None:
    """Empty the tables and insert pending jobs. ``spread`` is passed to ``add_jobs()``."""
    empty_tables(gateway)
    add_jobs(gateway, jobs, log=log, **spread)
    gateway.connection.execute("analyze pgbroker.job, pgbroker.job_payload", prepare=False)


def prepare_claim(gateway: Gateway, queue: str, *, batch: int) -> Callable[[], list[ClaimedJob]]:
    """Return a function that claims jobs from the head of a queue, with the workers' statement."""
    queue_id, type_ids = find_queue_ids(gateway, [queue])[queue], find_job_type_ids(gateway, [JOB_TYPE]).values()
    return partial(
        claim_jobs, gateway, queue_id=queue_id, job_type_ids=type_ids, batch=batch, lease_seconds=60.0, worker_id=0
    )


def open_bench_gateway(alias: str) -> Gateway:
    """Open a connection like a worker's, but without statement, lock or idle timeouts."""
    return open_gateway(
        alias, "bench", statement_timeout="0", lock_timeout="0", idle_in_transaction_session_timeout="0"
    )
