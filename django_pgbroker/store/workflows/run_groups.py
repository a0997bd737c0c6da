"""Create, find and seal run groups. Called by ``operations.run_groups`` and by a duty."""

from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.options import NOT_GIVEN, Instant
from django_pgbroker.domain.workflows.completion import Completion
from django_pgbroker.domain.workflows.dependency_states import AtDeadline
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway, Params


class GroupSpec(NamedTuple):
    """A run group that is to be.

    Args:
        tenant, name: unique together.
        completion: when it is completed.
        fails_when_empty: whether it fails if it is sealed without members.
        parent_id: the group that it is a member of.
        created_by: who asked for it.
        seal_by: when it is sealed or cancelled if nobody has sealed it; open means never.
        at_deadline: which of the two.
        is_chain: whether its members are the steps of a chain, of which the last one answers.
    """

    tenant: str
    name: str
    completion: Completion
    fails_when_empty: bool = False
    parent_id: int | None = None
    created_by: str | None = None
    seal_by: Instant = NOT_GIVEN
    at_deadline: AtDeadline = AtDeadline.CANCEL
    is_chain: bool = False


class FoundGroup(NamedTuple):
    """A run group as the caller's transaction sees it."""

    id: int
    name: str
    tenant: str
    sealed_at: datetime | None
    seal_by: datetime | None


class OverdueGroup(NamedTuple):
    """A run group that nobody has sealed in time; its row is held."""

    id: int
    name: str
    seal_by: datetime
    at_deadline: AtDeadline


def create_run_group(gateway: CallerGateway, spec: GroupSpec) -> int | None:
    """Store a group and return its id; ``None`` when its tenant does not exist.

    Raises:
        django.db.IntegrityError: the tenant has a group of this name.
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch(
        "create_run_group",
        {
            "tenant": spec.tenant,
            "name": spec.name,
            "completion_policy": int(spec.completion.policy),
            "threshold": spec.completion.threshold,
            "fails_when_empty": spec.fails_when_empty,
            "parent_id": spec.parent_id,
            "created_by": spec.created_by,
            "seal_by_seconds": spec.seal_by.seconds,
            "seal_by_at": spec.seal_by.at,
            "at_deadline": int(spec.at_deadline),
            "is_chain": spec.is_chain,
        },
    )
    return int(rows[0][0]) if rows else None


def announce_seal(
    gateway: CallerGateway, ids: Iterable[int], *, reason: str | None = None, is_cancel: bool = False
) -> list[int]:
    """Have some groups take no more members from the commit of this on; answers those that are to be sealed next.

    A duty seals or cancels them where the caller does not get that far. Arguments as for ``seal_run_groups``.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    params: Params = {"ids": array_of_integers(ids), "reason": reason, "is_cancel": is_cancel}
    return [int(each) for (each,) in gateway.fetch("announce_seal", params)]


def seal_run_groups(
    gateway: CallerGateway | Gateway,
    ids: Iterable[int],
    *,
    reason: str | None = None,
    is_cancel: bool = False,
) -> list[int]:
    """Take no more members into some groups; answers those that were not sealed before.

    Waits for the transactions that are adding members; whoever adds one later is refused.

    Args:
        gateway: in a transaction, or not.
        ids: of the groups.
        reason: why, where it is not its producer who seals them.
        is_cancel: they are cut short, and shall never be completed.

    Raises:
        django.db.DatabaseError, psycopg.Error: as the server answered.
    """
    params: Params = {"ids": array_of_integers(ids), "reason": reason, "is_cancel": is_cancel}
    return [int(each) for (each,) in gateway.fetch("seal_run_groups", params)]


def require_all_members(gateway: CallerGateway | Gateway, ids: Iterable[int]) -> list[int]:
    """Have open groups need all of their members, before these are cancelled; answers those that needed less.

    Raises:
        django.db.DatabaseError, psycopg.Error: as the server answered.
    """
    return sorted(int(each) for (each,) in gateway.fetch("require_all_members", {"ids": array_of_integers(ids)}))


def find_run_group(
    gateway: CallerGateway, *, group_id: int | None = None, tenant: str | None = None, name: str | None = None
) -> FoundGroup | None:
    """A group by its id, or by its name within a tenant.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch("find_run_group", {"id": group_id, "tenant": tenant, "name": name})
    return FoundGroup(*rows[0]) if rows else None


def hold_overdue_groups(gateway: Gateway, batch: int) -> list[OverdueGroup]:
    """Hold up to ``batch`` groups that nobody has sealed in time; those that take a member just now are left out.

    Raises:
        psycopg.Error: as the server answered.
    """
    rows = gateway.fetch("hold_overdue_groups", {"batch": batch})
    return [OverdueGroup(found, name, seal_by, AtDeadline(policy)) for found, name, seal_by, policy in rows]


def cancel_waiting_members(gateway: Gateway, group_id: int, reason: str, batch: int) -> tuple[int, bool]:
    """Cancel up to ``batch`` members that have not begun.

    Args:
        gateway: in a transaction that holds the group.
        group_id: of the group.
        reason: why.
        batch: jobs at most.

    Returns:
        How many were cancelled, and whether there are more, or some that are busy.

    Raises:
        psycopg.Error: as the server answered.
    """
    held = [job_id for (job_id,) in gateway.fetch("hold_waiting_members", {"group_id": group_id, "batch": batch})]
    if held:
        gateway.fetch("cancel_jobs", {"ids": array_of_integers(held), "actor": "pgbroker", "reason": reason})
    return len(held), bool(gateway.fetch_one("has_waiting_members", {"group_id": group_id})[0])
