"""Check sequences after a restore, and logical replication."""

from typing import NamedTuple

from psycopg import sql

from django_pgbroker.store.gateway import Gateway


class Publication(NamedTuple):
    """A logical replication publication that includes pgbroker tables."""

    name: str
    publishes_partitions: bool
    without_replica_identity: list[str]


def inspect_publications(gateway: Gateway) -> list[Publication]:
    """Return the publications that include pgbroker tables, sorted by name."""
    return [Publication(*row) for row in gateway.fetch("inspect_publications")]


def find_lagging_sequences(gateway: Gateway) -> list[str]:
    """Return the tables whose sequence would generate an ID that is already in use."""
    # The sequences are read last, so that a concurrent insert cannot look like lag.
    highest = {table: _find_highest_id(gateway, table) for table, _ in gateway.fetch("list_identity_sequences")}
    if "job" in highest:
        highest["job"] = max(highest["job"], _find_highest_id(gateway, "archived_job"))
    return [table for table, last in gateway.fetch("list_identity_sequences") if last < highest.get(table, 0)]


def _find_highest_id(gateway: Gateway, table: str) -> int:
    query = sql.SQL("select coalesce(max(id), 0) from {}").format(sql.Identifier("pgbroker", table))
    [(highest,)] = gateway.connection.execute(query, prepare=False).fetchall()
    return int(highest)
