"""Keep Django's connections and pools from crossing a fork. Using or closing an inherited one corrupts the parent's."""

import os
from functools import cache
from typing import Any

from django.db import connections
from django.db.backends.postgresql.base import DatabaseWrapper

from django_pgbroker.runtime.db.connections import POOL_SIZE
from django_pgbroker.runtime.django_internals import connection_pools

#: Connections that a fork inherited. Kept so that no destructor closes the parent's session.
_inherited: list[Any] = []


@cache
def protect_forks() -> None:
    """Make the forks of this process open their own connections."""
    os.register_at_fork(after_in_child=_detach_inherited_connections)


def close_pools() -> None:
    """Close the pools of a process that only forks, and would otherwise keep their connections and threads."""
    for wrapper in connections.all(initialized_only=True):
        if wrapper.connection is None and wrapper.alias in connection_pools(wrapper):
            wrapper.close_pool()  # type: ignore[attr-defined]


def keep_pools_empty() -> None:
    """In a fork that rarely uses Django's connections, make its pools close those that are idle."""
    for alias, database in connections.settings.items():
        if (pool := database["OPTIONS"].get("pool")) and connections[alias].vendor == "postgresql":
            sizes = pool if isinstance(pool, dict) else {}
            most = sizes.get("max_size") or sizes.get("min_size") or POOL_SIZE
            database["OPTIONS"]["pool"] = {**sizes, "min_size": 0, "max_size": most, "max_idle": 2.0}


def _detach_inherited_connections() -> None:
    wrappers = connections.all(initialized_only=True)
    # Pools belong to the backend's class, and another thread may have opened one.
    for pools in map(connection_pools, (DatabaseWrapper, *wrappers)):
        _inherited.append(pools.copy())
        pools.clear()
    for wrapper in wrappers:
        if wrapper.in_atomic_block:
            _inherited.append(wrapper)
            del connections[wrapper.alias]
        elif not (wrapper.vendor == "sqlite" and wrapper.is_in_memory_db()):  # type: ignore[attr-defined]
            # The wrapper stays, with the execute wrappers that the project has given it.
            _inherited.append(wrapper.connection)
            wrapper.connection = None
