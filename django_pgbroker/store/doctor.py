"""Diagnostic queries for the doctor: tables, indexes, locks, replication and query plans."""

from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any, NamedTuple
from uuid import UUID

from psycopg import sql

from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.statement import statement

#: The maximum number of sessions to list.
MAX_SESSIONS = 10

#: The parameter types of ``claim_jobs``, which ``plan_claim()`` needs to prepare it.
_CLAIM_TYPES = {
    "queue_id": "bigint",
    "job_type_ids": "bigint[]",
    "floor": "float8",
    "batch": "bigint",
    "scan": "bigint",
    "begin": "bigint",
    "lease_seconds": "float8",
    "worker_id": "bigint",
    "registration": "text",
    "versions": "bigint[]",
    "most_suspicion": "bigint",
    "suspect_room": "bigint[]",
    "needs_permit": "boolean",
}


class TableStats(NamedTuple):
    """Statistics of a table or partition. Row counts are estimates, and ``table_bytes`` includes TOAST."""

    name: str
    is_partition: bool
    live: int
    dead: int
    vacuum_at: float
    has_autovacuum: bool
    vacuumed_seconds_ago: float | None
    analysed_seconds_ago: float | None
    table_bytes: int
    toast_bytes: int
    index_bytes: int
    transaction_age: int
    multixact_age: int


class HorizonHolder(NamedTuple):
    """A session, standby, prepared transaction or replication slot that keeps vacuum from removing dead rows.

    The durations are ``None`` if the server doesn't report them. ``who`` is the application name. The field names are
    keys in the doctor's JSON.
    """

    kind: str
    holder: str
    who: str
    state: str | None
    transaction_age: int
    open_seconds: float | None
    query_seconds: float | None


class LockWait(NamedTuple):
    """A session that waits for a lock, and the sessions that block it."""

    pid: int
    application: str | None
    kind: str
    mode: str
    relation: str | None
    seconds: float
    blockers: list[str]


class ConnectionStats(NamedTuple):
    """The connections in use and allowed. The field names are keys in the doctor's JSON.

    ``*_here`` is for this database only, and ``of_broker`` counts the connections of django_pgbroker.
    """

    used: int
    used_here: int
    of_broker: int
    allowed: int
    reserved: int
    allowed_here: int | None


class IndexState(NamedTuple):
    """An index. The planner can only use it if it is valid."""

    name: str
    table: str
    is_valid: bool
    is_partition: bool


class ServerStats(NamedTuple):
    """The server's settings and transaction ages. ``sees_all`` is whether the role can see other roles' sessions."""

    read_at: datetime
    version: str
    is_standby: bool
    fsync: str
    full_page_writes: str
    synchronous_commit: str
    autovacuum: str
    track_counts: str
    notify_queue_usage: float
    transaction_age: int
    multixact_age: int
    forced_transaction_age: int
    forced_multixact_age: int
    role: str
    sees_all: bool


class SlotStats(NamedTuple):
    """A replication slot and the amount of WAL that it retains."""

    name: str
    is_active: bool
    wal_status: str | None
    kept_bytes: int


class PayloadSizes(NamedTuple):
    """The size of a sample of jobs' arguments, after compression."""

    sampled: int
    p95_bytes: int | None
    max_bytes: int | None


class PlanNode(NamedTuple):
    """A node of a plan that reads a table."""

    kind: str
    table: str
    index_name: str | None


def inspect_tables(gateway: Gateway) -> list[TableStats]:
    """Return every pgbroker table and partition, sorted by name."""
    return [TableStats(*row) for row in gateway.fetch("inspect_tables")]


def inspect_horizon(gateway: Gateway) -> list[HorizonHolder]:
    """Return the holders of this database's vacuum horizon, oldest first."""
    return [HorizonHolder(*row) for row in gateway.fetch("inspect_horizon", {"head": MAX_SESSIONS})]


def inspect_lock_waits(gateway: Gateway) -> list[LockWait]:
    """Return the sessions that wait for a lock while they use a pgbroker table, longest wait first."""
    return [LockWait(*row) for row in gateway.fetch("inspect_lock_waits", {"head": MAX_SESSIONS})]


def inspect_connections(gateway: Gateway) -> ConnectionStats:
    return ConnectionStats(*gateway.fetch_one("inspect_connections", {}))


def inspect_indexes(gateway: Gateway | CallerGateway) -> list[IndexState]:
    """Return the indexes of all pgbroker tables and partitions, except the copies from REINDEX CONCURRENTLY."""
    return [IndexState(*row) for row in gateway.fetch("inspect_indexes")]


def inspect_server(gateway: Gateway) -> ServerStats:
    return ServerStats(*gateway.fetch_one("inspect_server"))


def inspect_slots(gateway: Gateway) -> list[SlotStats]:
    """Return the replication slots of the whole server, those that retain the most WAL first."""
    return [SlotStats(*row) for row in gateway.fetch("inspect_slots")]


def inspect_wal_rate(gateway: Gateway) -> tuple[int, float]:
    """Return the bytes of WAL and the seconds since the last completed checkpoint began."""
    written, seconds = gateway.fetch_one("inspect_wal_rate")
    return written, seconds


def inspect_payload_sizes(gateway: Gateway, batch: int) -> PayloadSizes:
    return PayloadSizes(*gateway.fetch_one("inspect_payload_sizes", {"batch": batch}))


def find_busiest_queue(gateway: Gateway) -> tuple[int, str] | None:
    """Return the ID and name of the queue with the most pending jobs, or ``None`` if there are no queues."""
    rows = gateway.fetch("find_busiest_queue")
    return (int(rows[0][0]), str(rows[0][1])) if rows else None


def find_held_dependents(gateway: Gateway, batch: int) -> tuple[dict[int, str], bool]:
    """Return the reason for each job that a failed dependency holds, and whether the scan stopped at ``batch``."""
    rows = gateway.fetch("find_held_dependents", {"batch": batch})
    return {job_id: reason for job_id, reason, is_live in rows if is_live}, len(rows) >= batch


def find_sequence_waits(gateway: Gateway, batch: int) -> dict[int, list[int]]:
    """Return what each job or run group waits for, as far as a sequence could deadlock it. Groups have negated IDs."""
    waits: dict[int, list[int]] = {}
    for waiting, awaited in gateway.fetch("find_sequence_waits", {"batch": batch}):
        waits.setdefault(waiting, []).append(awaited)
    return waits


def find_quarantined_jobs(gateway: Gateway, batch: int) -> list[int]:
    """Return the IDs of up to ``batch`` jobs that are quarantined individually or by error, not by job type."""
    return [job_id for (job_id,) in gateway.fetch("find_quarantined_jobs", {"batch": batch})]


def count_pending_versions(gateway: Gateway, batch: int) -> list[tuple[str, int, int]]:
    """Return the job type, version and count of the jobs above version 1 among the first ``batch`` of each queue."""
    return sorted(gateway.fetch("count_pending_versions", {"batch": batch}))


def plan_claim(gateway: Gateway, queue_id: int, cache_mode: str) -> list[PlanNode]:
    """Return the scan nodes in the query plan of a claim, without claiming anything.

    Args:
        gateway: An internal connection with a worker's planner settings and privileges.
        cache_mode: ``force_custom_plan`` or ``force_generic_plan``. Workers reach the generic plan after a few polls.
    """
    values = {"queue_id": queue_id, "job_type_ids": "{0}", "floor": "-Infinity", "batch": 100, "begin": 100,
              "lease_seconds": 60, "worker_id": 0, "registration": UUID(int=0), "versions": "{1}",
              "most_suspicion": 1, "suspect_room": "{1}", "scan": 100, "needs_permit": False}  # fmt: skip
    numbered = {name: f"${number}" for number, name in enumerate(_CLAIM_TYPES, 1)}
    text = statement("claim_jobs").text % numbered
    connection = gateway.connection
    with gateway.transaction():
        connection.execute("select set_config('plan_cache_mode', %s, true)", [cache_mode], prepare=False)
        prepared = sql.SQL("prepare pgbroker_doctor ({}) as {}").format(
            sql.SQL(", ").join(map(sql.SQL, _CLAIM_TYPES.values())),
            sql.SQL(text),
        )
        connection.execute(prepared, prepare=False)
        arguments = sql.SQL(", ").join(sql.Literal(str(values[name])) for name in _CLAIM_TYPES)
        explain = sql.SQL("explain (format json) execute pgbroker_doctor ({})").format(arguments)
        try:
            with gateway.transaction():
                row = connection.execute(explain, prepare=False).fetchone()
        finally:
            # A prepared statement outlives the transaction. Behind a pooler, the next run would collide with it.
            connection.execute("deallocate pgbroker_doctor", prepare=False)
    return [] if row is None else list(_find_scans(row[0][0]["Plan"]))


def _find_scans(node: Mapping[str, Any]) -> Iterator[PlanNode]:
    if "Relation Name" in node or "Index Name" in node:
        yield PlanNode(node["Node Type"], node.get("Relation Name", ""), node.get("Index Name"))
    for child in node.get("Plans", ()):
        yield from _find_scans(child)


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
