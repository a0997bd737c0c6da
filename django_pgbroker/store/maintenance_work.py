"""Find out in one transaction which maintenance tasks may have work."""

from datetime import datetime
from typing import NamedTuple

from django_pgbroker.store import frozen_sessions
from django_pgbroker.store.gateway import Gateway


class Work(NamedTuple):
    """The names of the tasks that may have work in an otherwise idle system, and the database's time."""

    tasks: frozenset[str]
    now: datetime


def find_work(gateway: Gateway, seconds: float) -> Work | None:
    """Look ``seconds`` ahead. Return ``None`` if any task may have work."""
    with gateway.pipelined_transaction():
        gateway.send("limit_work_check")
        work = gateway.send("find_maintenance_work", {"seconds": float(seconds)})
        gateway.send("use_login_role")
        sessions = gateway.send("has_old_transactions", {"seconds": frozen_sessions.FROZEN_SECONDS})
    [(tasks, now)], [(may_be_frozen,)] = work.fetchall(), sessions.fetchall()
    if tasks is None:
        return None
    return Work(frozenset([*tasks, "frozen_sessions"] if may_be_frozen else tasks), now)
