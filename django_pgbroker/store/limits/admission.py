"""Check claimed jobs against their limits and sequences (admission), wake parked jobs and delete unused keys.

A key is a row of ``limit_key``: the state of one sequence, or of a limit for one key value. Its *room* is the number of
free concurrency slots or rate limit tokens. A job is parked while one of its keys has no room.

The statements of one transaction pass their results on in transaction-local settings, so that all of them travel in one
round trip. See docs/design.md.
"""

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

import psycopg

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.records import PollStatus
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway


class Admission(NamedTuple):
    """The cursors of an admission. ``claims`` is read with ``read_claimed_jobs``, and ``woken`` with ``read_woken``."""

    busy_keys: psycopg.Cursor[Any]
    gathered: psycopg.Cursor[Any] | None
    claims: psycopg.Cursor[Any]
    woken: psycopg.Cursor[Any]


def send_admit_jobs(
    gateway: Gateway,
    worker_id: int,
    lease_seconds: float,
    *,
    is_bounded: bool = False,
    gather: Callable[[], psycopg.Cursor[Any]] | None = None,
) -> Admission:
    """Lease or park the jobs that the previous claim of this transaction handed over. This never waits for a lock."""
    busy_keys, gathered = gateway.send("lock_job_keys"), gather() if gather else None
    _send_for_turns(gateway, "check_turns")
    claims = gateway.send("admit_jobs", {"worker_id": worker_id, "lease_seconds": lease_seconds})
    _send_for_turns(gateway, "save_turns")
    return Admission(busy_keys, gathered, claims, _send_wake(gateway, is_bounded))


def _send_wake(gateway: Gateway, is_bounded: bool) -> psycopg.Cursor[Any]:
    _send_for_turns(gateway, "line_up_tenants")
    return gateway.send("wake_parked_jobs", {"is_bounded": is_bounded})


def _send_for_turns(gateway: Gateway, name: str) -> None:
    """Any fair queue counts, because it may share a limit with the one that is polled."""
    if any(queue.fair for queue in (get_settings().queues or {}).values()):
        gateway.send(name)


def send_wake_parked_jobs(
    gateway: Gateway,
    key_ids: Iterable[int],
    queue_ids: Iterable[int] = (),
    *,
    is_bounded: bool = False,
    returns_tokens: bool = False,
) -> psycopg.Cursor[Any]:
    """Wake the jobs that fit on ``key_ids``, and those of ``queue_ids`` whose token is due.

    Call this in a transaction, after its acknowledgements and before its claims. Pass ``is_bounded`` while claims need
    a lower bound.
    """
    send_lock_freed_keys(gateway, key_ids, queue_ids, is_bounded=is_bounded, returns_tokens=returns_tokens)
    return _send_wake(gateway, is_bounded)


def send_lock_freed_keys(
    gateway: Gateway,
    key_ids: Iterable[int],
    queue_ids: Iterable[int] = (),
    *,
    is_bounded: bool = False,
    returns_tokens: bool = False,
) -> None:
    ids = {"key_ids": array_of_integers(key_ids), "queue_ids": array_of_integers(queue_ids)}
    gateway.send("lock_freed_keys", {**ids, "is_bounded": is_bounded})
    if returns_tokens:
        gateway.send("return_tokens")


def read_woken(cursor: psycopg.Cursor[Any], claimed_ids: Callable[[], set[int]] = set) -> dict[str, int]:
    """Return the queues whose workers should poll, with the number of woken jobs.

    No poll is needed for the next jobs of sequences if the same transaction has claimed them.
    """
    return {queue: jobs for queue, jobs, ids in cursor.fetchall() if not (ids and claimed_ids().issuperset(ids))}


def send_read_poll_status(gateway: Gateway, queue_id: int, *, is_bounded: bool = False) -> psycopg.Cursor[Any]:
    """Ask how to poll the queue next. Call this after a claim and its admission, if it has one."""
    return gateway.send("read_poll_status", {"queue_id": queue_id, "is_bounded": is_bounded})


def read_poll_status(cursor: psycopg.Cursor[Any], admission: Admission | None) -> PollStatus:
    """Return the result of ``send_read_poll_status()``."""
    [(is_fair, limited, token_seconds, not_admitted, claim_seconds, first_orders)] = cursor.fetchall()
    status = PollStatus(
        bool(is_fair), limited or 0, token_seconds, claim_seconds=claim_seconds, first_orders=first_orders
    )
    if admission is None:
        return status
    [(busy_keys,)] = admission.busy_keys.fetchall()
    parked, without_slot, *parked_types = not_admitted
    if admission.gathered is not None:
        parked += admission.gathered.fetchall()[0][0]
    return status._replace(
        parked=parked, without_slot=without_slot, busy_keys=busy_keys, parked_type_ids=frozenset(parked_types)
    )


class AwaitedKeys(NamedTuple):
    """The IDs of keys with parked jobs. ``with_room`` can admit one, and ``unused`` has had no claim recently too."""

    ids: list[int]
    with_room: list[int]
    unused: list[int]


def find_awaited_keys(gateway: Gateway, after: int, batch: int) -> AwaitedKeys:
    """Return the next keys that have parked jobs."""
    return AwaitedKeys._make(gateway.fetch_one("find_awaited_keys", {"after": after, "batch": batch}))


def wake_misplaced_jobs(gateway: Gateway, keys: AwaitedKeys, batch: int) -> dict[str, int]:
    """Wake jobs that are parked on a key that is unused or no longer applies, and return their number by queue."""
    params = {"key_ids": array_of_integers(keys.ids), "unused_ids": array_of_integers(keys.unused), "batch": batch}
    return dict(gateway.fetch("wake_misplaced_jobs", params))


def prune_limit_keys(gateway: Gateway, after: int, batch: int, idle_seconds: float) -> tuple[int, int]:
    """Delete unused keys. Return their number, and the ID to continue after, which is 0 at the end."""
    deleted, last = gateway.fetch_one(
        "prune_limit_keys", {"after": after, "batch": batch, "idle_seconds": idle_seconds}
    )
    return deleted, last or 0
