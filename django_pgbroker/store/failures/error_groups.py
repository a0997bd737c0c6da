"""Errors that are one fault: count them, forget old ones, keep what people decide. For duties and operations."""

import json
from collections.abc import Collection
from typing import NamedTuple

from django_pgbroker.domain.options import write_fingerprint
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway, Params

#: The traceback that a group shows is renewed when it is so old.
SAMPLE_SECONDS = 3_600.0

#: So often deltas of free groups are looked for behind those of groups that others hold.
_LOOKS = 5


class MemberCounts(NamedTuple):
    """Of how many tenants and job types the errors of a group are."""

    tenants: int
    job_types: int


def fold_error_deltas(gateway: Gateway | CallerGateway, batch: int) -> int:
    """Count up to ``batch`` deltas in their groups, the oldest first; in the caller's transaction. Returns how many.

    What another fold has counted while this one waited for it is seen, as each statement looks anew. Where somebody
    holds a group's row, as an operator's open transaction does, all its deltas wait, so that they stay in their order,
    and those of others are counted.

    Args:
        gateway: in a transaction: deltas that are counted are gone with its commit.
        batch: the most deltas.

    Raises:
        psycopg.Error: as the server answered; nothing is counted.
    """
    ids = _lock_deltas(gateway, batch)
    if not ids:
        return 0
    params = {"ids": array_of_integers(ids), "sample_seconds": SAMPLE_SECONDS}
    [(folded,)] = gateway.fetch("fold_error_deltas", params)
    return int(folded)


def _lock_deltas(gateway: Gateway | CallerGateway, batch: int) -> list[int]:
    """Up to ``batch`` of the oldest deltas whose groups are free; both are held then."""
    held: set[int] = set()
    free: list[int] = []
    for _ in range(_LOOKS):
        deltas = gateway.fetch("lock_error_deltas", {"batch": batch, "held": array_of_integers(held)})
        fingerprints = array_of_integers(sorted({fingerprint for _, fingerprint in deltas}))
        found = {fingerprint for (fingerprint,) in gateway.fetch("lock_error_groups", {"fingerprints": fingerprints})}
        held |= found
        free = [delta_id for delta_id, fingerprint in deltas if fingerprint not in held]
        if not found:
            break
    return free


def prune_error_groups(gateway: Gateway, days: int, batch: int) -> int:
    """Forget up to ``batch`` groups that were not seen for so many days, and return how many.

    One with dead letters, parked jobs, a mute, a quarantine or a note stays.

    Raises:
        psycopg.Error: as the server answered; nothing is deleted.
    """
    [pruned] = gateway.fetch_one("prune_error_groups", {"days": days, "batch": batch})
    return int(pruned)


def count_members(gateway: CallerGateway, fingerprints: Collection[int], most: int) -> dict[int, MemberCounts]:
    """The tenants and job types of these groups, counted among up to ``most`` members of each.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    if not fingerprints:
        return {}
    params = {"fingerprints": array_of_integers(fingerprints), "most": most}
    rows = gateway.fetch("count_error_members", params)
    return {int(fingerprint): MemberCounts(int(tenants), int(types)) for fingerprint, tenants, types in rows}


def mute_error(gateway: CallerGateway, fingerprint: int, actor: str, source: str, reason: str | None) -> bool:
    """Mute a group; False when it is muted with this reason already, or does not exist.

    Raises:
        django.db.DatabaseError: as the server answered; nothing has changed.
    """
    return bool(gateway.fetch_guarded("mute_error", _change(fingerprint, actor, source, reason)))


def unmute_error(gateway: CallerGateway, fingerprint: int, actor: str, source: str, reason: str | None) -> bool:
    """Take the mute of a group back; False when it is not muted, or does not exist.

    Raises:
        django.db.DatabaseError: as the server answered; nothing has changed.
    """
    return bool(gateway.fetch_guarded("unmute_error", _change(fingerprint, actor, source, reason)))


def note_error(  # noqa: PLR0917
    gateway: CallerGateway, fingerprint: int, note: str | None, actor: str, source: str, reason: str | None
) -> bool:
    """Keep a note in place of the former one; False when it says so already, or the group does not exist.

    Raises:
        django.db.DatabaseError: as the server answered; nothing has changed.
    """
    params = {**_change(fingerprint, actor, source, reason), "note": note}
    return bool(gateway.fetch_guarded("note_error", params))


def _change(fingerprint: int, actor: str, source: str, reason: str | None) -> Params:
    target = json.dumps({"error": write_fingerprint(fingerprint)})
    return {"fingerprint": fingerprint, "target": target, "actor": actor, "source": source, "reason": reason}
