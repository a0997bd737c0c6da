"""Check at startup that the server allows as many connections as the workers can need."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from django.db import connections

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.sessions import ConnectionLimit, find_connection_limits
from django_pgbroker.worker.options import WorkerOptions

#: Every worker process has one connection each for poll cycles, heartbeats and sending notifications.
_BASE_CONNECTIONS = 3

#: This many processes of a supervisor run maintenance tasks, so that the tasks survive one crash.
MAINTENANCE_PROCESSES = 2

#: The default size of psycopg's pool.
_POOL_SIZE = 4

_HOW_TO_RAISE = {
    "server": "raise the server's max_connections",
    "role": "raise the connection limit of the role {name!r}",
    "database": "raise the connection limit of the database {name!r}",
}


@dataclass(frozen=True)
class Budget:
    """The maximum number of connections that the workers need, and the server's limits (empty if unknown)."""

    needed: int
    limits: Sequence[ConnectionLimit] = ()

    def check(self) -> None:
        """Raise ``ConfigurationError`` if more connections are needed than a limit allows."""
        if not self.limits or self.needed <= (lowest := min(self.limits, key=lambda limit: limit.allowed)).allowed:
            return
        raise ConfigurationError(
            f"The workers need up to {self.needed:,} connections, but {_describe(lowest)} allows "
            f"{lowest.allowed:,}. Lower --processes, --concurrency or --child-processes, "
            f"{_HOW_TO_RAISE[lowest.kind].format(name=lowest.name)}, or share connections with OPTIONS['pool'] in "
            "DATABASES."
        )

    def warning(self) -> str:
        """Return a warning if fewer connections are free right now than may be needed, or an empty string."""
        if not self.limits:
            return ""
        lowest = min(self.limits, key=lambda limit: limit.allowed - limit.used)
        free = max(lowest.allowed - lowest.used, 0)
        if self.needed <= free:
            return ""
        return (
            f"The workers need up to {self.needed:,} connections, but {_describe(lowest)} has only {free:,} of "
            f"{lowest.allowed:,} free. Jobs may fail to connect."
        )

    def __str__(self) -> str:
        text = f"Uses up to {self.needed:,} connections"
        if not self.limits:
            return text
        lowest = min(self.limits, key=lambda limit: limit.allowed - limit.used)
        return f"{text}; {_describe(lowest)} allows {lowest.allowed:,}, {lowest.used:,} in use"


def make_budget(
    options: WorkerOptions, processes: int = 1, *, with_maintenance: bool, query_limits: bool = True
) -> Budget:
    """Count the connections of ``processes`` workers. Limits are not queried behind a pooler, which owns them."""
    alias, settings = options.database, options.settings
    pool = connections[alias].settings_dict["OPTIONS"].get("pool")
    needed = count_connections(
        _count_slots(options),
        processes,
        children=options.child_processes if ExecutorKind.PROCESS in options.kinds else 0,
        has_listener=settings.listen and settings.listening_alias(alias) == alias,
        has_maintenance=with_maintenance,
        pool=pool,
    )
    is_known = query_limits and not settings.is_pooled(alias)
    return Budget(needed, find_connection_limits(CallerGateway(alias)) if is_known else ())


def count_connections(
    concurrency: int,
    processes: int = 1,
    *,
    children: int = 0,
    has_listener: bool,
    has_maintenance: bool,
    pool: Mapping[str, Any] | bool | None = None,
) -> int:
    """Return the maximum number of connections that ``processes`` workers open to the jobs database.

    ``concurrency`` (threads that run handlers) and ``children`` are per worker. ``pool`` is the alias's
    ``OPTIONS["pool"]``.
    """
    for_handlers = _count_handler_connections(concurrency, pool) + children * _count_handler_connections(1, pool)
    per_process = _BASE_CONNECTIONS + has_listener + for_handlers
    return processes * per_process + (min(processes, MAINTENANCE_PROCESSES) if has_maintenance else 0)


def _count_slots(options: WorkerOptions) -> int:
    """Count the threads in which handlers use the database. Async handlers share a few."""
    threads = options.concurrency if ExecutorKind.THREAD in options.kinds else 0
    if ExecutorKind.ASYNC not in options.kinds:
        return threads
    return threads + min(options.async_concurrency, options.settings.async_database_threads)


def _count_handler_connections(concurrency: int, pool: Mapping[str, Any] | bool | None) -> int:
    if not pool or not concurrency:
        return concurrency
    sizes = pool if isinstance(pool, Mapping) else {}
    lowest: int = sizes.get("min_size", _POOL_SIZE)
    highest: int = sizes.get("max_size") or lowest
    return max(lowest, min(concurrency, highest))


def _describe(limit: ConnectionLimit) -> str:
    return f"the {limit.kind} {limit.name!r}" if limit.name else f"the {limit.kind}"
