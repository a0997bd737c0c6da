"""Choose the workers that run the maintenance tasks. The tasks have their own locks, so a wrong answer is harmless."""

import time
from collections.abc import Collection, Mapping
from dataclasses import fields, is_dataclass
from datetime import timedelta
from zlib import crc32

from django_pgbroker import signals
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.version import __version__
from django_pgbroker.operations.alerts.channels import are_alerts_enabled, list_channels
from django_pgbroker.registry import registry
from django_pgbroker.store.workers import try_maintenance_lease
from django_pgbroker.worker.connection_budget import MAINTENANCE_PROCESSES
from django_pgbroker.worker.worker import Worker

#: How often each worker tries to get or renew a maintenance lease. A lease lasts three times as long.
_INTERVAL_SECONDS = 3.0


class Election:
    """One worker's candidacy. Only workers with the same job types, settings and ``abilities`` replace each other."""

    def __init__(self, worker: Worker, abilities: object) -> None:
        self.worker = worker
        self.is_elected = False
        self.due_at = 0.0
        self._abilities = abilities
        self._group: int | None = None

    def renew(self, failures: Collection[str] = ()) -> None:
        """The maintenance loop calls this itself, so a stuck loop loses its lease even if the worker is healthy.

        Workers with the same ``failures`` form a group of their own. That frees their leases for the workers without
        failures. If there is none, each group keeps its leases, so every task that works somewhere still runs.
        """
        session = self.worker.session
        assert session is not None
        if self._group is None:
            receivers = {name for name, each in vars(signals).items() if getattr(each, "receivers", None)}
            channels = are_alerts_enabled() and [each.name for each in list_channels()]
            known = [__version__, get_settings(), set(registry.all()), receivers, channels, self._abilities]
            self._group = crc32(_describe(known).encode())
        seconds = min(_INTERVAL_SECONDS, session.options.settings.heartbeat_seconds)
        group = crc32(" ".join(sorted(failures)).encode(), self._group)
        preferred = self._group if failures else None
        with session.connections.borrow() as gateway:
            self.is_elected, seconds = try_maintenance_lease(
                gateway, session.worker_id, group, MAINTENANCE_PROCESSES, seconds, preferred=preferred
            )
        self.due_at = time.monotonic() + seconds


def _describe(value: object) -> str:
    """Return the same text in every process. ``repr()`` can contain addresses, and sets in any order."""
    if is_dataclass(value) and type(value).__module__.startswith("django_pgbroker."):
        return _describe([getattr(value, each.name) for each in fields(value) if each.init])
    if isinstance(value, Mapping | set | frozenset):
        return f"{{{','.join(sorted(map(_describe, value.items() if isinstance(value, Mapping) else value)))}}}"
    if isinstance(value, list | tuple):
        return f"[{','.join(map(_describe, value))}]"
    is_plain = isinstance(value, str | int | float | timedelta)
    return ascii(value if is_plain else getattr(value, "__qualname__", type(value).__qualname__))
