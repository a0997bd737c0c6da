"""Count the connections that workers can need, fit them to a limit, and compare them with the server's limits."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from django.db import connections

from django_pgbroker.domain.errors import ConfigurationError, InvalidOption
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.connections import POOL_SIZE
from django_pgbroker.runtime.db.poolers import Pooler
from django_pgbroker.runtime.db.shared_sessions import read_limits
from django_pgbroker.store.sessions import ConnectionLimit
from django_pgbroker.worker.connections import WorkerConnections
from django_pgbroker.worker.handlers.events import has_outcome_callbacks
from django_pgbroker.worker.options import WorkerOptions

#: This many workers run the maintenance tasks of a database, so that one crash doesn't interrupt them.
MAINTENANCE_PROCESSES = 2

#: Web processes and commands need this many connections, or half of a smaller limit.
_HEADROOM = 10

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
    pooler: Pooler = Pooler.NONE

    def check(self) -> None:
        """Raise ``ConfigurationError`` if more connections are needed than a limit allows."""
        lowest = min(self.limits, key=lambda limit: limit.allowed, default=None)
        if lowest is None or self.needed <= lowest.allowed:
            return
        raise ConfigurationError(
            f"The workers need up to {self.needed:,} connections, but {_describe(lowest)} allows "
            f"{lowest.allowed:,}. Set --max-connections, lower --processes, --concurrency or --child-processes, "
            f"{_HOW_TO_RAISE[lowest.kind].format(name=lowest.name)}, or share connections with OPTIONS['pool'] in "
            "DATABASES."
        )

    def warning(self) -> str:
        """Return a warning if too few connections are free now or are left for other processes, or an empty string."""
        if not self.limits:
            return ""
        problems = []
        busiest = min(self.limits, key=lambda limit: limit.allowed - limit.used)
        if self.needed > (free := max(busiest.allowed - busiest.used, 0)):
            problems.append(
                f"Right now, {_describe(busiest)} has only {free:,} of {busiest.allowed:,} free, so jobs may have to "
                "wait."
            )
        lowest = min(self.limits, key=lambda limit: limit.allowed)
        if self.needed > (share := lowest.allowed - min(lowest.allowed // 2, _HEADROOM)):
            problems.append(
                f"Of the {lowest.allowed:,} that {_describe(lowest)} allows, they leave "
                f"{max(lowest.allowed - self.needed, 0):,} for your web processes and commands. Use --max-connections "
                f"to limit the workers to {share:,} in total."
            )
        return " ".join([f"The workers need up to {self.needed:,} connections.", *problems]) if problems else ""

    def __str__(self) -> str:
        text = f"Uses up to {self.needed:,} connections"
        if not self.limits:
            return text
        lowest = min(self.limits, key=lambda limit: limit.allowed - limit.used)
        return f"{text}; {_describe(lowest)} allows {lowest.allowed:,}, {lowest.used:,} in use"


def make_budget(
    options: WorkerOptions, processes: int = 1, *, with_maintenance: bool, query_limits: bool = True
) -> Budget:
    """Count the connections of ``processes`` workers."""
    if options.max_connections is None:
        needed = _count(options, _size_pools(options), processes, with_maintenance=with_maintenance)
    else:
        needed = processes * (options.max_connections - options.spare_connections)
    pooler, limits = read_limits(options.database) if query_limits else (Pooler.NONE, ())
    return Budget(needed, limits, pooler)


def fit_connections(options: WorkerOptions, *, with_maintenance: bool, with_metrics: bool = False) -> WorkerOptions:
    """Shrink the pools, largest first, until one worker process fits ``max_connections``.

    Each slot then has a connection, so jobs wait in their queue and not while their timeout runs. Raises
    ``InvalidOption`` if the limit is too low for one slot in each pool.
    """
    if (limit := options.max_connections) is None:
        return options
    fitted = shrink_pools(options, limit, with_maintenance=with_maintenance, with_metrics=with_metrics)
    if fitted.max_connections != limit:
        has_pool = connections[options.database].settings_dict["OPTIONS"].get("pool")
        raise InvalidOption(
            f"--max-connections must be at least {fitted.max_connections} for this worker, got {limit}."
            + (" Lower 'min_size' in OPTIONS['pool'] to need fewer." if has_pool else "")
        )
    return fitted


def shrink_pools(
    options: WorkerOptions, limit: int, *, with_maintenance: bool, with_metrics: bool = False
) -> WorkerOptions:
    """Like ``fit_connections()``, but raise ``max_connections`` above ``limit`` if necessary."""
    settings = options.settings
    others = (
        with_metrics
        + has_outcome_callbacks(registry.all() if with_maintenance else map(registry.get, options.job_type_names()))
        + (with_maintenance and settings.payload_storage is not None)
    )
    sizes = _size_pools(options)
    while (needed := others + _count(options, sizes, 1, with_maintenance=with_maintenance)) > limit:
        largest = max(sizes, key=sizes.__getitem__)
        if sizes[largest] == 1:
            break
        sizes[largest] -= 1
    return replace(
        options,
        concurrency=sizes.get(ExecutorKind.THREAD, options.concurrency),
        child_processes=sizes.get(ExecutorKind.PROCESS, options.child_processes),
        settings=replace(settings, async_database_threads=sizes.get(ExecutorKind.ASYNC, 1)),
        max_connections=max(needed, limit),
        spare_connections=max(limit - needed, 0),
    )


def _count(options: WorkerOptions, sizes: Mapping[ExecutorKind, int], processes: int, *, with_maintenance: bool) -> int:
    pool = connections[options.database].settings_dict["OPTIONS"].get("pool")
    children = sizes.get(ExecutorKind.PROCESS, 0)
    per_process = WorkerConnections(options).count + children * _count_handler_connections(1, pool)
    per_process += _count_handler_connections(sum(sizes.values()) - children, pool)
    return processes * per_process + (min(processes, MAINTENANCE_PROCESSES) if with_maintenance else 0)


def _size_pools(options: WorkerOptions) -> dict[ExecutorKind, int]:
    """Count the threads or processes of each pool in which handlers use the database. Async handlers share a few."""
    sizes = {kind: options.capacity_of(kind) for kind in options.kinds}
    if ExecutorKind.ASYNC in sizes:
        sizes[ExecutorKind.ASYNC] = min(options.async_concurrency, options.settings.async_database_threads)
    return sizes


def _count_handler_connections(concurrency: int, pool: Mapping[str, Any] | bool | None) -> int:
    if not pool or not concurrency:
        return concurrency
    sizes = pool if isinstance(pool, Mapping) else {}
    lowest: int = sizes.get("min_size", POOL_SIZE)
    highest: int = sizes.get("max_size") or lowest
    return max(lowest, min(concurrency, highest))


def _describe(limit: ConnectionLimit) -> str:
    return f"the {limit.kind} {limit.name!r}" if limit.name else f"the {limit.kind}"
