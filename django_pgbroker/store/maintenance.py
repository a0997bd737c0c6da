"""The advisory locks of maintenance tasks, and the query that finds which tasks have work."""

from datetime import datetime
from hashlib import blake2b
from typing import NamedTuple

from django_pgbroker.store import sessions
from django_pgbroker.store.gateway import CallerGateway, Gateway


def try_task_lock(gateway: Gateway | CallerGateway, name: str) -> bool:
    """Try to take a maintenance task's lock until the transaction ends. Return whether it was free."""
    [(is_locked,)] = gateway.fetch("try_task_lock", {"key": advisory_lock_key(name)})
    return bool(is_locked)


def advisory_lock_key(name: str) -> int:
    """Return the advisory lock key for a name. Old and new releases share these locks, so the key must never change."""
    digest = blake2b(f"django_pgbroker duty {name}".encode(), digest_size=8).digest()
    return int.from_bytes(digest, "big", signed=True)


class Work(NamedTuple):
    """The names of the tasks that may have work in an otherwise idle system, and the database's time."""

    tasks: frozenset[str]
    now: datetime


def find_work(gateway: Gateway, seconds: float) -> Work | None:
    """Return the tasks that may have work within ``seconds``, or ``None`` if every task must run."""
    with gateway.pipelined_transaction():
        gateway.send("limit_work_check")
        work = gateway.send("find_maintenance_work", {"seconds": float(seconds)})
        gateway.send("use_login_role")
        old_transactions = gateway.send("has_old_transactions", {"seconds": sessions.FROZEN_SECONDS})
    [(tasks, now)], [(may_be_frozen,)] = work.fetchall(), old_transactions.fetchall()
    if tasks is None:
        return None
    return Work(frozenset([*tasks, "frozen_sessions"] if may_be_frozen else tasks), now)
