"""Make sure that a read replica has everything that its primary has committed."""

import time
from decimal import Decimal
from typing import NamedTuple

from django_pgbroker import telemetry
from django_pgbroker.store.gateway import CallerGateway, Gateway

_POLL_SECONDS = 0.02


class StaleReplica(Exception):
    """The replica may lack data that the primary has."""


class Position(NamedTuple):
    """How far a server is in the WAL. ``primary`` identifies the server, and is ``None`` for a standby."""

    database: str
    primary: str | None
    wal_bytes: Decimal


def wait_for_replica(primary: Gateway | CallerGateway, replica: Gateway | CallerGateway, seconds: float) -> None:
    """Return once the replica shows every transaction that was committed before this call.

    Raises:
        StaleReplica: That takes longer than ``seconds``, or the replica is not a physical standby of the database.
    """
    wanted, deadline = _read_position(primary), time.monotonic() + seconds
    while True:
        found = _read_position(replica)
        # In development and tests, both aliases often point to the same server.
        if found.database != wanted.database or found.primary not in {None, wanted.primary}:
            raise StaleReplica("It is not a streaming replica of the database, so its lag is unknown.")
        if found.wal_bytes >= wanted.wal_bytes:
            return
        if time.monotonic() >= deadline:
            raise StaleReplica(f"It is {wanted.wal_bytes - found.wal_bytes:,} bytes of WAL behind.")
        time.sleep(_POLL_SECONDS)


def log_skipped_replica(alias: str, error: Exception) -> None:
    message = f"Reading from the primary because the replica {alias!r} can't be used: {error}"
    telemetry.warning("replica.skipped", message.strip(), database=alias)


def _read_position(gateway: Gateway | CallerGateway) -> Position:
    return Position(*gateway.fetch("read_replication_position")[0])
