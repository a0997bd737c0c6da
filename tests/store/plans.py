"""Run EXPLAIN ANALYZE on prepared statements and summarize the plans."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from django.db import connection, transaction
from psycopg import sql

from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.statement import statement

_PLACEHOLDER = re.compile(r"%\((\w+)\)s")

#: Tables that grow with the number of jobs. Hot-path statements must not scan them sequentially.
LARGE = {"job", "job_payload", "archived_job", "execution", "job_dependency"}


@dataclass
class Plan:
    """A summary of one executed plan.

    Args:
        indexes: The indexes used. Partition indexes are listed under their parent table's name.
        read_whole: The large tables that were scanned sequentially.
        sorted_rows: The largest number of input rows of any sort.
        rows: The number of rows scanned per table, including rows removed by filters.
        blocks: The table and index blocks read. This is the only number that shows how much of an index was searched.
    """

    text: str
    indexes: set[str] = field(default_factory=set)
    read_whole: set[str] = field(default_factory=set)
    sorted_rows: float = 0
    rows: dict[str, float] = field(default_factory=dict)
    blocks: int = 0


def prepare(gateway: Gateway, name: str) -> None:
    """Prepare the statement on the server under its own name. Parameter types are inferred from the SQL."""
    order = _order(name)
    text = _PLACEHOLDER.sub(lambda found: f"${order.index(found[1]) + 1}", statement(name).text)
    gateway.connection.execute(f"prepare {name} as {text}", prepare=False)


def explain_prepared(gateway: Gateway, name: str, params: Mapping[str, Any]) -> Plan:
    """Run an already prepared statement, roll it back and return its plan."""
    with gateway.connection.transaction(force_rollback=True):
        return run_and_explain(gateway, name, params)


def explain(gateway: Gateway, name: str, params: Mapping[str, Any]) -> Plan:
    """Prepare and run a statement, roll it back and return its plan.

    Args:
        gateway: The connection. Its session settings apply, including ``plan_cache_mode``.
        name: The statement's name.
        params: All of the statement's parameters.
    """
    with gateway.connection.transaction(force_rollback=True):
        prepare(gateway, name)
        plan = run_and_explain(gateway, name, params)
        gateway.connection.execute(f"deallocate {name}", prepare=False)
        return plan


def run_and_explain(gateway: Gateway, name: str, params: Mapping[str, Any]) -> Plan:
    values = sql.SQL(", ").join(sql.Literal(params[key]) for key in _order(name))
    given = sql.SQL("({})").format(values) if _order(name) else sql.SQL("")
    asked = sql.SQL("explain (analyze, buffers, timing off, format json) execute {} {}").format(
        sql.Identifier(name), given
    )
    [[found]] = gateway.connection.execute(asked, prepare=False).fetchall()
    top = found[0]["Plan"]
    plan = Plan(text=str(found), blocks=top["Shared Hit Blocks"] + top["Shared Read Blocks"])
    for node in _walk(top):
        _note(plan, node)
    return plan


def _order(name: str) -> list[str]:
    return list(dict.fromkeys(_PLACEHOLDER.findall(statement(name).text)))


def _walk(node: dict[str, Any]) -> Iterator[dict[str, Any]]:
    yield node
    for child in node.get("Plans", []):
        yield from _walk(child)


def _note(plan: Plan, node: dict[str, Any]) -> None:
    kind, loops = node["Node Type"], node["Actual Loops"]
    if (index := node.get("Index Name")) and loops:
        plan.indexes.add(_of_parent(index))
    if kind == "Sort" and loops:
        plan.sorted_rows = max(plan.sorted_rows, sum(child["Actual Rows"] for child in node["Plans"]))
    if table := node.get("Relation Name"):
        table = _of_parent(table)
        if kind == "Seq Scan" and loops and table in LARGE:
            plan.read_whole.add(table)
        if kind.endswith("Scan"):
            removed = node.get("Rows Removed by Filter", 0) + node.get("Rows Removed by Index Recheck", 0)
            plan.rows[table] = plan.rows.get(table, 0) + (node["Actual Rows"] + removed) * loops


def _of_parent(name: str) -> str:
    """Map a partition's name to its parent's, such as ``execution_2026w49_pkey`` to ``execution_pkey``."""
    if not name.startswith(("execution_", "archived_job_")):
        return name
    table = "execution" if name.startswith("execution_") else "archived_job"
    if "_run_group_id_id_idx" in name:
        return f"{table}_group"
    return f"{table}_pkey" if name.endswith("_pkey") else table


def count_rows_read(table, function):
    """Call a function that queries through Django, and return how many rows it read from a table's partitions."""

    def total():
        cursor.execute(
            "select coalesce(sum(seq_tup_read + coalesce(idx_tup_fetch, 0)), 0) from pg_stat_xact_user_tables"
            " where relid in (select relid from pg_partition_tree(%s) union select %s::regclass)",
            [f"pgbroker.{table}"] * 2,
        )
        return cursor.fetchone()[0]

    with transaction.atomic(), connection.cursor() as cursor:
        before = total()
        function()
        return total() - before
