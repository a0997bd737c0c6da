"""Check the query plans of maintenance statements in table states that can mislead the planner."""

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import count
from typing import Any

from psycopg import sql

from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.statement import statement
from tests.fixtures import statistics
from tests.maintenance.rows import Rows

BATCH = 100

#: The parameters of each statement, and the maximum number of ``job`` rows that it may read.
STATEMENTS: dict[str, tuple[dict[str, Any], int]] = {
    "expire_jobs": ({"batch": BATCH}, 4 * BATCH),
    "find_due_queues": ({}, 20),
    "mark_lost_workers": ({"batch": BATCH}, 0),
    "park_unknown_jobs": ({"batch": BATCH, "head": 200, "declared": "{a.declared}"}, 3 * 200 + 4 * BATCH),
    "choose_probes": (
        {"breaker_id": 0, "queue_id": 1, "job_type_ids": "{1000}", "batch": 1, "head": 200, "excluded": "{}"},
        6 * 200 + 4 * BATCH,
    ),
    "find_released_keys": ({}, 4 * BATCH),
    "park_suspended_jobs": ({"batch": BATCH, "head": 200}, 3 * 200 + 4 * BATCH),
    "wake_suspended_jobs": ({"keys": "{-2000}", "batch": BATCH}, 4 * BATCH),
    "prune_stats": ({"batch": BATCH, "days": 7}, 0),
    "prune_workers": ({"batch": BATCH, "days": 7}, 0),
    "sample_queues": ({"batch": BATCH, "bound": 300, "head": 50, "max_age_seconds": 0.0}, 3 * (300 + 300 + 50) + 900),
    "wake_known_jobs": ({"batch": BATCH}, 4 * BATCH),
}

_numbers = count()
_PARAMETER = re.compile(r"%\((\w+)\)s")


@dataclass
class Plan:
    """The indexes used, the tables scanned sequentially, and the number of rows read per table."""

    indexes: set[str] = field(default_factory=set)
    scanned: set[str] = field(default_factory=set)
    rows_read: dict[str, float] = field(default_factory=dict)


def plan_of(gateway: Gateway, name: str, params: Mapping[str, Any], cache_mode: str) -> Plan:
    """Run a statement, roll it back and return its plan.

    Args:
        gateway: The connection. Its session settings apply.
        name: The statement's name.
        params: All of the statement's parameters.
        cache_mode: ``force_custom_plan`` or ``force_generic_plan``.
    """
    order = list(dict.fromkeys(_PARAMETER.findall(statement(name).text)))
    text = _PARAMETER.sub(lambda found: f"${order.index(found[1]) + 1}", statement(name).text)
    values = sql.SQL(", ").join(sql.Literal(params[key]) for key in order)
    call = sql.SQL("({})").format(values) if order else sql.SQL("")
    plan = Plan()
    connection = gateway.connection
    connection.execute(f"set plan_cache_mode = {cache_mode}")
    prepared = f"inspected_{next(_numbers)}"
    connection.execute(f"prepare {prepared} as {text}", prepare=False)
    with connection.transaction(force_rollback=True):
        explain = sql.SQL("explain (analyze, format json) execute {} {}").format(sql.Identifier(prepared), call)
        for node in _walk(connection.execute(explain, prepare=False).fetchone()[0][0]["Plan"]):
            _note(plan, node)
    return plan


def _walk(node: dict[str, Any]) -> Iterator[dict[str, Any]]:
    yield node
    for child in node.get("Plans", []):
        yield from _walk(child)


def _note(plan: Plan, node: dict[str, Any]) -> None:
    if node.get("Index Name"):
        plan.indexes.add(re.sub(r"_\d+w\d+", "", node["Index Name"]))
    table = node.get("Relation Name")
    if table and node["Node Type"] != "ModifyTable":
        if node["Node Type"] == "Seq Scan":
            plan.scanned.add(table)
        each = node["Actual Rows"] + node.get("Rows Removed by Filter", 0)
        plan.rows_read[table] = plan.rows_read.get(table, 0) + each * node["Actual Loops"]


def fill(rows: Rows, size: int) -> None:
    """Create ``size`` jobs per live state in three queues, 1% of them expired, plus statistics and workers."""
    queues = [rows.queue(name) for name in ("first", "second", "third")]
    job_type = rows.job_type()
    rows.run(
        """
        with new as (
            insert into pgbroker.job (
                tenant_id, queue_id, job_type_id, state, created_at, available_at, claim_order, expires_at, parked_on,
                parked_reason, lease_token, leased_at, lease_expires_at
            )
            select 1, (%s::bigint[])[1 + n %% 3], %s, state, now(), now() - n * interval '1 s',
                now() - n * interval '1 s',
                case when n %% 100 = 0 then now() - n * interval '1 s' else 'infinity' end,
                case when state = 4 then -1000 - 1000 * (n %% 2) end, case when state = 4 then 4 + 2 * (n %% 2) end,
                case when state = 1 then n end, case when state = 1 then now() end, case when state = 1 then now() end
            from generate_series(1, %s) as n cross join unnest('{0,1,2,3,4}'::int[]) as state
            returning id
        )
        insert into pgbroker.job_payload (job_id, arguments) select id, '{}' from new
        """,
        queues,
        job_type,
        size,
    )
    rows.run(
        "insert into pgbroker.breaker (name, job_type_ids, failure_count, failure_share, window_seconds, open_seconds,"
        " probe_count, state) values ('type:a', array[%s]::bigint[], 5, 0.5, 60, 60, 1, 1) on conflict do nothing",
        job_type,
    )
    rows.run(
        "insert into pgbroker.stat_minute"
        " select date_trunc('minute', now()) - n * interval '2 minute', 1, 1, 1, 1, 0, 0, 1, 0, 0"
        " from generate_series(1, %s) as n on conflict do nothing",
        size,
    )
    rows.run(
        "insert into pgbroker.worker (name, hostname, process_id, version, queues, job_type_ids, concurrency,"
        " heartbeat_seconds, heartbeat_at, stopped_at)"
        " select 'w', 'h', 1, '1', jsonb_build_object('first', 1), array[1000], 1, 12, now() - n * interval '1 minute',"
        " case when n > 100 then now() - n * interval '1 hour' end from generate_series(1, 2000) as n"
    )


def run_all(rows: Rows) -> None:
    """Mark every job as running."""
    rows.run("update pgbroker.job set state = 1, lease_token = id, lease_expires_at = now() where state <> 1")


def drain(rows: Rows) -> None:
    """Delete all rows and vacuum, keeping the tables' pages."""
    for table in ("job", "job_payload", "stat_minute", "worker"):
        rows.run(f"delete from pgbroker.{table}")
        rows.run(f"vacuum (truncate off, analyze) pgbroker.{table}")


def never_analysed(rows: Rows, size: int) -> None:
    fill(rows, size)


def analysed_while_empty(rows: Rows, size: int) -> None:
    statistics.analyse_broker_tables()
    fill(rows, size)


def analysed_while_all_ran(rows: Rows, size: int) -> None:
    fill(rows, size // 10)
    run_all(rows)
    statistics.analyse_broker_tables()
    fill(rows, size)


def drained_and_filled_again(rows: Rows, size: int) -> None:
    fill(rows, size)
    drain(rows)
    fill(rows, size)


def believed_empty(rows: Rows, size: int) -> None:
    fill(rows, size)
    statistics.simulate_drained_tables()


def many(rows: Rows, size: int) -> None:
    fill(rows, 4 * size)
    statistics.analyse_broker_tables()


#: Each function creates ``size`` jobs per live state, except the last, which creates four times as many.
STATES: list[Callable[[Rows, int], None]] = [
    never_analysed,
    analysed_while_empty,
    analysed_while_all_ran,
    drained_and_filled_again,
    believed_empty,
    many,
]


def check_statements(gateway: Gateway) -> None:
    """Check that each statement uses the indexes in its header and reads few rows, with custom and generic plans."""
    for name, (params, readable) in STATEMENTS.items():
        for cache_mode in ("force_custom_plan", "force_generic_plan"):
            plan = plan_of(gateway, name, params, cache_mode)
            case = f"{name} {cache_mode}: {plan}"
            wanted = {index.strip() for index in statement(name).header["index"].split(",")}
            assert wanted <= plan.indexes, case
            assert not plan.scanned & {"job", "job_payload", "stat_minute"}, case
            assert plan.rows_read.get("job", 0) <= readable, case
            assert plan.rows_read.get("stat_minute", 0) <= 4 * BATCH, case
