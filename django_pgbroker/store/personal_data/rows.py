"""Read, count and delete the rows of any table by its key. No statement reads more than one window or batch."""

import json
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import batched, chain, groupby
from operator import itemgetter
from typing import Any, LiteralString

from psycopg import sql

from django_pgbroker.domain.batches import split_keys
from django_pgbroker.domain.personal_data.tables import Table
from django_pgbroker.store.arrays import array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Row
from django_pgbroker.store.statement import expand

type Record = dict[str, Any]

#: The number of rows that one step of a scan reads.
WINDOW = 1000


def prefer_indexes(gateway: CallerGateway) -> None:
    """For the rest of the transaction, make each ``ORDER BY`` choose its index, as on a worker's connection."""
    gateway.execute("prefer_indexes")
    run(gateway, sql.SQL("set local enable_sort = off"))


@contextmanager
def using_indexes(gateway: CallerGateway) -> Iterator[None]:
    """Plan the block's statements independently of statistics. An open transaction must have done that already."""
    if gateway.connection.in_atomic_block:
        yield
        return
    with gateway.all_or_nothing(read_committed=True):
        prefer_indexes(gateway)
        yield


@contextmanager
def snapshot(gateway: CallerGateway) -> Iterator[None]:
    """Run the block in a read-only transaction that sees the database at one point in time."""
    with gateway.all_or_nothing():
        gateway.run_unwrapped("set transaction isolation level repeatable read, read only")
        # Reading and writing files can take long between two statements.
        run(gateway, sql.SQL("set local idle_in_transaction_session_timeout = 0; set local time zone 'UTC'"))
        prefer_indexes(gateway)
        yield


def scan(gateway: CallerGateway, table: Table, tenant_id: int | None = None, *columns: str) -> Iterator[Record]:
    """Yield all rows, or those of a tenant, with all or some columns."""
    if table.large and not columns:
        keys = (key for key, _ in groupby(scan(gateway, table, tenant_id, table.key), itemgetter(table.key)))
        for window in batched(keys, WINDOW):
            yield from read(gateway, table, window)
        return
    parts: dict[str, sql.Composable] = {
        "start": sql.SQL("true"),
        "columns": sql.SQL(", ").join(map(sql.Identifier, columns)) if columns else sql.SQL("*"),
        "wanted": sql.SQL("true") if tenant_id is None else sql.SQL("tenant_id = {}").format(tenant_id),
        "window": sql.Literal(WINDOW),
    }
    while True:
        # The key may not be unique, so a window ends after the last row with its last key.
        [(edge, size, found)] = _run_on(
            gateway,
            table,
            """
            with keys as materialized (select {key} from {table} where {start} order by {key} limit {window}),
            edge as materialized (select {key} from keys order by {key} desc limit 1)
            select (table edge), (select count(*) from keys), coalesce(json_agg(found), '[]')::text from (
                select {columns}
                from (select * from {table} where {start} and {key} <= (table edge) order by {key} offset 0) as seen
                where {wanted}
            ) as found
            """,
            **parts,
        )
        yield from json.loads(found)
        # Stop at the first short window, because a table with constant inserts may never have an empty one.
        if size < WINDOW:
            return
        parts["start"] = sql.SQL("{} > {}").format(sql.Identifier(table.key), edge)


def read(gateway: CallerGateway, table: Table, keys: Iterable[object]) -> Iterator[Record]:
    return chain.from_iterable(read_batches(gateway, table, keys))


def read_batches(gateway: CallerGateway, table: Table, keys: Iterable[object]) -> Iterator[list[Record]]:
    """Yield the rows with these keys, one batch of bytes at a time. The rows of one key stay together."""
    query: LiteralString = "select to_json(found)::text from {table} as found where {key} = any ({keys}) order by {key}"
    for batch in split_keys(_measure(gateway, table, keys)) if table.large else [keys]:
        yield [json.loads(text) for (text,) in _run_on(gateway, table, query, keys=_array(batch))]


def _measure(gateway: CallerGateway, table: Table, keys: Iterable[object]) -> list[Row]:
    size = sql.SQL(" + ").join(sql.SQL(expand(f"{{{{ estimated_size({name}) }}}}")) for name in table.large)
    query: LiteralString = (
        "select {key}, sum({size})::bigint from {table} where {key} = any ({keys}) group by 1 order by 1"
    )
    return _run_on(gateway, table, query, size=size, keys=_array(keys))


def count(gateway: CallerGateway, table: Table, keys: Iterable[object]) -> int:
    query: LiteralString = "select 1 from {table} where {key} = any ({keys}) order by {key}"
    return len(_run_on(gateway, table, query, keys=_array(keys)))


def delete(gateway: CallerGateway, table: Table, keys: Iterable[object]) -> int:
    return len(_run_on(gateway, table, "delete from {table} where {key} = any ({keys}) returning 1", keys=_array(keys)))


def run(gateway: CallerGateway, query: sql.Composable) -> list[Row]:
    return gateway.run_sql(query.as_string(gateway.connection.connection))


def _run_on(gateway: CallerGateway, table: Table, query: LiteralString, **parts: sql.Composable) -> list[Row]:
    names = {"table": sql.Identifier("pgbroker", table.name), "key": sql.Identifier(table.key)}
    with using_indexes(gateway):
        return run(gateway, sql.SQL(query).format(**names, **parts))


def _array(keys: Iterable[object]) -> sql.Literal:
    return sql.Literal(array_of_texts(map(str, keys)))
