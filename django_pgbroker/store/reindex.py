"""Rebuild and drop indexes without blocking workers."""

from contextlib import suppress
from datetime import UTC, timedelta
from typing import NamedTuple

from psycopg import errors, sql

from django_pgbroker.store.doctor import inspect_server
from django_pgbroker.store.gateway import Gateway

#: The prefix of the comment that postpones an index's rebuild. A comment is shared by all processes and survives it.
_POSTPONED = "pgbroker: no scheduled maintenance before "


class Ownership(NamedTuple):
    role: str
    owner: str
    is_owner: bool


def inspect_ownership(gateway: Gateway) -> Ownership:
    return Ownership(*gateway.fetch_one("inspect_ownership"))


def find_leftover_indexes(gateway: Gateway) -> list[str]:
    return [name for (name,) in gateway.fetch("inspect_leftover_indexes")]


def find_postponed_indexes(gateway: Gateway) -> set[str]:
    params = {"prefix": _POSTPONED, "comment": _format_comment(gateway, timedelta())}
    return {name for (name,) in gateway.fetch("find_postponed_indexes", params)}


def postpone_index(gateway: Gateway, name: str, delay: timedelta) -> None:
    _run(gateway, "comment on index {} is {}", name, _format_comment(gateway, delay))


def rebuild_index(gateway: Gateway, name: str) -> None:
    _run(gateway, "reindex index concurrently {}", name)


def drop_index(gateway: Gateway, name: str) -> None:
    _run(gateway, "drop index concurrently if exists {}", name)


def try_session_lock(gateway: Gateway, key: int) -> bool:
    return bool(gateway.fetch_one("try_session_lock", {"key": key})[0])


def has_waiters(gateway: Gateway, builder_pid: int | None) -> bool:
    """Return whether this session or the rebuilding one blocks another session."""
    return bool(gateway.fetch_one("inspect_reindex_waiters", {"pid": builder_pid})[0])


def abort_on_disconnect(gateway: Gateway) -> None:
    """Make the server stop a running statement if this process exits. Servers on Windows don't support it."""
    with suppress(errors.InvalidParameterValue):
        gateway.connection.execute("set client_connection_check_interval = '250ms'", prepare=False)


def _format_comment(gateway: Gateway, delay: timedelta) -> str:
    return _POSTPONED + (inspect_server(gateway).read_at.astimezone(UTC) + delay).isoformat(timespec="seconds")


def _run(gateway: Gateway, template: str, index: str, *values: str) -> None:
    gateway.connection.execute(sql.SQL(template).format(sql.Identifier("pgbroker", index), *values), prepare=False)
