"""Store control commands in a worker's row."""

import json
from dataclasses import dataclass
from typing import Any

from django_pgbroker.store.gateway import CallerGateway


@dataclass(frozen=True)
class Standing:
    """A worker's queues and the control commands that it was sent.

    Args:
        end: Why the worker stopped, or ``None`` if it is running.
        drain: Whether it should finish its running jobs and exit.
        stop: Whether it should stop immediately.
        ordered_concurrency: The requested concurrency, or ``None`` for the value that it started with.
        paused_queues: The queues that it should not claim from.
    """

    name: str
    end: str | None
    queues: tuple[str, ...]
    drain: bool
    stop: bool
    ordered_concurrency: int | None
    paused_queues: tuple[str, ...]


def hold_worker(gateway: CallerGateway, worker_id: int) -> Standing | None:
    """Lock a worker's row until the transaction ends. Return ``None`` if it doesn't exist."""
    rows = gateway.fetch_guarded("hold_worker", {"worker_id": worker_id})
    if not rows:
        return None
    name, end, queues, drain, stop, ordered, paused = rows[0]
    return Standing(name, end, _read(queues), drain, stop, ordered, _read(paused))


def order_worker(gateway: CallerGateway, worker_id: int, wanted: Standing) -> None:
    """Store control commands for a worker. Call ``lock_worker()`` first."""
    params = {
        "worker_id": worker_id,
        "drain": wanted.drain,
        "stop": wanted.stop,
        "concurrency": wanted.ordered_concurrency,
        "paused_queues": json.dumps(wanted.paused_queues),
    }
    gateway.execute("order_worker", params)


def _read(names: Any) -> tuple[str, ...]:
    """Django's connections return jsonb as text."""
    return tuple(json.loads(names) if isinstance(names, str) else names)
