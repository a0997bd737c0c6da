"""Find and update the Celery tasks that 0.4.0 or an earlier release has stored."""

import json
from collections.abc import Collection, Iterable
from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import Gateway


class Search(NamedTuple):
    """What to look for. Each of ``sources`` is a job queue, and a Celery queue whose tasks don't belong there."""

    sources: Collection[tuple[str, str]]
    job_type_ids: Collection[int]
    is_reversed: bool
    default_priority: int


class Scan(NamedTuple):
    """The result of one batch. ``last_id`` is ``None`` if no jobs were left to scan."""

    last_id: int | None
    scanned: int
    ids: list[int]
    open_sources: list[str]
    has_sources: bool


class OldTask(NamedTuple):
    """It has ``arguments``, as stored, only if they don't contain the ``envelope`` in plain text."""

    id: int
    queue: str
    priority: int
    tenant: str
    envelope: str | None
    arguments: str | None


class Change(NamedTuple):
    source: str
    old_priority: int
    target: str
    priority: int


def find_old_tasks(gateway: Gateway, search: Search, after: int, batch: int) -> Scan:
    params = {
        "after": after,
        "batch": batch,
        "sources": array_of_texts(queue for queue, _ in search.sources),
        "prefixes": array_of_texts(f'{{"queue":{json.dumps(name)},' for _, name in search.sources),
        "job_type_ids": array_of_integers(search.job_type_ids),
        "is_reversed": search.is_reversed,
        "default_priority": search.default_priority,
    }
    return Scan(*gateway.fetch_one("find_old_tasks", params))


def read_old_tasks(gateway: Gateway, ids: Iterable[int]) -> list[OldTask]:
    return [OldTask(*row) for row in gateway.fetch("read_old_tasks", {"ids": array_of_integers(ids)})]


def update_old_tasks(gateway: Gateway, ids: Iterable[int], change: Change) -> int:
    """Return the number of tasks that were changed."""
    return len(gateway.fetch("update_old_tasks", {"ids": array_of_integers(ids), **change._asdict()}))
