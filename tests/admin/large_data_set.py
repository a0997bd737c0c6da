"""A large data set for admin lists: 10,000 each of schedules, run groups and errors, and 200,000 occurrences."""

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.runtime.db.connections import open_gateway
from tests.fixtures.database import empty_broker_tables
from tests.fixtures.statistics import analyse_broker_tables, reset_statistics
from tests.maintenance.rows import Rows
from tests.store.plan_environment import BULK_LOAD, PLAIN

SCHEDULES = 10_000
OCCURRENCES = 200_000
#: The ID of the schedule that has a tenth of the occurrences.
BUSY_SCHEDULE_ID = 1

#: The INSERT statement for each table, without its prefix. The named parameters come from ``_PARAMS``.
_FILL = {
    "tenant": "(name) select 'tenant ' || n from generate_series(1, 400) as n",
    "queue": "(name) select 'queue ' || n from generate_series(1, 20) as n",
    "job_type": "(name) select 'shop.work_' || n from generate_series(1, 40) as n",
    "schedule": """(
        tenant_id, name, definition, owner, is_enabled, removed_at, failures, counts_from, next_run_at, wake_at
    )
    select (select min(id) from pgbroker.tenant) + n %% 400, 'schedule ' || n,
           %(definition)s::jsonb || jsonb_build_object('job', 'shop.work_' || 1 + n %% 40),
           case when n %% 3 = 0 then 'shop' end, n %% 100 <> 1, case when n %% 1000 = 2 then now() end,
           (n %% 1000 = 3)::int, now(), due, due
    from generate_series(1, %(schedules)s) as n
    cross join lateral (
        select case when n %% 1000 = 5 then null else now() + (n %% 1000 - 4.5) * interval '1 m' end as due
    ) as next""",
    "run_group": """(tenant_id, name, state, parent_id, created_at, sealed_at, seal_by)
    select (select min(id) from pgbroker.tenant) + n %% 400, 'nightly ' || n, n %% 1000 / 500,
           case when n %% 4 = 0 then 1 end, now(), case when n %% 500 > 1 then now() end,
           case when n %% 1000 = 1 then now() - interval '1 h' end
    from generate_series(1, %(schedules)s) as n""",
    "schedule_run": """(schedule_id, scheduled_for, state, cause, job_id, run_group_id, created_at)
    select case when n %% 10 = 0 then %(busy)s else %(busy)s + 1 + n %% (%(schedules)s - %(busy)s) end, at, state,
           case when n %% 500 = 3 then 2 else 0 end, case when state = 0 and n %% 7 > 0 then n end,
           case when state = 0 and n %% 7 = 0 then 1 + n %% %(schedules)s end, at
    from generate_series(1, %(occurrences)s) as n
    cross join lateral (
        select now() + (n - %(occurrences)s) * interval '1 m' as at,
               case n %% 1000 when 10 then 1 when 12 then 2 else 0 end as state
    ) as what""",
    "archived_job": """(
        id, tenant_id, queue_id, job_type_id, created_at, available_at, finished_at, state, priority, attempt,
        max_attempts, deaths, interruptions, version, arguments
    )
    select n, (select min(id) from pgbroker.tenant), (select min(id) from pgbroker.queue),
           (select min(id) from pgbroker.job_type), now(), now(), now(), 10, 0, 1, 3, 0, 0, 1, '{}'
    from generate_series(1, %(occurrences)s) as n""",
    "error_group": """(
        fingerprint, error_class, message, first_seen_at, last_seen_at, last_job_id, seen_count, dead_count, muted_at,
        quarantined_at
    )
    select n, 'shop.Refused', 'no', now(), now() - n * interval '1 s', n, 3, (n %% 100 = 1)::int,
           case when n %% 500 = 2 then now() end, case when n %% 1000 = 3 then now() end
    from generate_series(1, %(schedules)s) as n""",
    "error_group_member": """(fingerprint, tenant_id, queue_id, job_type_id, last_seen_at, seen_count)
    select n, (select min(id) from pgbroker.tenant) + n %% 400, (select min(id) from pgbroker.queue) + n %% 20,
           (select min(id) from pgbroker.job_type) + (n + more) %% 40, now(), 3
    from generate_series(1, %(schedules)s) as n, generate_series(0, 2) as more""",
}


_PARAMS = {
    "definition": json.dumps(read_schedule({"job": "x", "cron": "0 7 * * *", "tz": "Europe/Berlin"}).as_json()),
    "schedules": SCHEDULES, "occurrences": OCCURRENCES, "busy": BUSY_SCHEDULE_ID,
}  # fmt: skip

#: Less than a megabyte per table, so that emptying it deletes the rows but keeps the pages.
_FEW = {**_PARAMS, "schedules": 500, "occurrences": 1_000}

#: The kinds of planner statistics: accurate, or collected while the tables were empty.
STATISTICS = ("accurate", "of emptied tables")


@contextmanager
def large_data_set(statistics: str) -> Iterator[None]:
    """Replace the contents of the tables with the large data set.

    Args:
        statistics: One of ``STATISTICS``.
    """
    empty_broker_tables()
    rows = Rows(open_gateway("default", "test recurring", **BULK_LOAD, **PLAIN))
    reset_statistics()
    try:
        if statistics == "of emptied tables":
            _fill(rows, _FEW)
            empty_broker_tables()
            analyse_broker_tables()
        _fill(rows, _PARAMS)
        if statistics == "accurate":
            analyse_broker_tables()
        yield
    finally:
        empty_broker_tables()
        reset_statistics()
        rows.gateway.connection.close()


def _fill(rows: Rows, params: Mapping[str, Any]) -> None:
    for table, values in _FILL.items():
        rows.gateway.connection.execute(f"insert into pgbroker.{table} {values}", params)
