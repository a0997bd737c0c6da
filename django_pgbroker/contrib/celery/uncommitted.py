"""Raise an error instead of hanging when code waits for a task that its own transaction has not committed."""

from collections.abc import Callable, Iterator
from functools import cache, wraps
from typing import Any, NamedTuple

from celery.result import AsyncResult, ResultSet
from django.db import connections

from django_pgbroker.conf import get_settings

_ATTRIBUTE = "pgbroker_uncommitted_tasks"


class _Uncommitted(NamedTuple):
    """Task IDs, and the connection's list of commit callbacks, which Django replaces when the transaction ends."""

    callbacks: list[Any]
    task_ids: set[object]


def remember_until_commit(task_id: object, alias: str) -> None:
    connection = connections[alias]
    if connection.in_atomic_block:
        _guard_results()
        if (task_ids := _find_task_ids(connection)) is None:
            setattr(connection, _ATTRIBUTE, _Uncommitted(connection.run_on_commit, {task_id}))
        else:
            task_ids.add(task_id)


def _find_task_ids(connection: Any) -> set[object] | None:
    known: _Uncommitted | None = getattr(connection, _ATTRIBUTE, None)
    return (
        known.task_ids if known and connection.in_atomic_block and known.callbacks is connection.run_on_commit else None
    )


@cache
def _guard_results() -> None:
    for owner, name in ((AsyncResult, "get"), (AsyncResult, "wait"), (ResultSet, "join"), (ResultSet, "join_native")):
        setattr(owner, name, _guard(getattr(owner, name)))


def _guard(wait: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(wait)
    def guarded(result: Any, *args: Any, **kwargs: Any) -> Any:
        for alias in get_settings().databases:
            task_ids = _find_task_ids(connections[alias])
            # In a test, run_jobs() may already have run the task inside the transaction.
            if task_ids and not task_ids.isdisjoint(_list_ids(result)) and not result.ready():
                raise RuntimeError(
                    "This result can't arrive, because the task was sent in the current transaction and won't start "
                    "until that commits. Wait for it after the atomic block, or use transaction.non_atomic_requests."
                )
        return wait(result, *args, **kwargs)

    return guarded


def _list_ids(result: Any) -> Iterator[object]:
    """Yield the IDs of a result, of the members of a group, and of the earlier steps of a chain."""
    while result is not None:
        yield getattr(result, "id", None)
        for member in getattr(result, "results", None) or ():
            yield from _list_ids(member)
        result = getattr(result, "parent", None)
