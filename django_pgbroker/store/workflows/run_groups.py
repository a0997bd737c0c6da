"""Create, find and seal run groups."""

from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.options import NOT_GIVEN, Instant
from django_pgbroker.domain.workflows.completion import Completion
from django_pgbroker.domain.workflows.dependency_states import AtDeadline
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway, Params


class GroupSpec(NamedTuple):
    """A run group to create.

    Args:
        tenant, name: Unique together.
        fails_when_empty: Whether it fails if it is sealed without members.
        parent_id: The group that it is a member of.
        seal_by: The deadline for sealing it, by default none.
        at_deadline: Whether it is sealed or cancelled at that deadline.
        is_chain: Whether its members are the steps of a chain, whose result is that of the last step.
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
    """A locked run group that is past its deadline for sealing."""

    id: int
    name: str
    seal_by: datetime
    at_deadline: AtDeadline


def create_run_group(gateway: CallerGateway, spec: GroupSpec) -> int | None:
    """Insert a run group. Return its ID, or ``None`` if its tenant doesn't exist.

    Raises:
        django.db.IntegrityError: The tenant already has a group with this name.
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
    """Make groups reject new members once this commits. Return the IDs to pass to ``seal_run_groups()`` next.

    If the caller never does that, maintenance seals or cancels the groups. The arguments are the same.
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
    """Seal groups, and return the IDs of those that weren't sealed before.

    This waits for transactions that are adding members. Later ones are rejected.

    Args:
        reason: Why the groups are sealed, unless their producer is doing it.
        is_cancel: Whether the groups are being cancelled, so that they can never complete.
    """
    params: Params = {"ids": array_of_integers(ids), "reason": reason, "is_cancel": is_cancel}
    return [int(each) for (each,) in gateway.fetch("seal_run_groups", params)]


def require_all_members(gateway: CallerGateway | Gateway, ids: Iterable[int]) -> list[int]:
    """Set open groups to require all members, before those are cancelled. Return the IDs of the changed groups."""
    return sorted(int(each) for (each,) in gateway.fetch("require_all_members", {"ids": array_of_integers(ids)}))


def find_run_group(
    gateway: CallerGateway, *, group_id: int | None = None, tenant: str | None = None, name: str | None = None
) -> FoundGroup | None:
    """Return a group by its ID, or by its tenant and name."""
    rows = gateway.fetch("find_run_group", {"id": group_id, "tenant": tenant, "name": name})
    return FoundGroup(*rows[0]) if rows else None


def hold_overdue_groups(gateway: Gateway, batch: int) -> list[OverdueGroup]:
    """Lock up to ``batch`` groups that weren't sealed in time, skipping those that are gaining a member."""
    rows = gateway.fetch("hold_overdue_groups", {"batch": batch})
    return [OverdueGroup(found, name, seal_by, AtDeadline(policy)) for found, name, seal_by, policy in rows]


def cancel_waiting_members(gateway: Gateway, group_id: int, reason: str, batch: int) -> tuple[int, bool]:
    """Cancel up to ``batch`` members that aren't running. The transaction must have locked the group.

    Return the number cancelled, and whether waiting members remain, including locked ones.
    """
    held = [job_id for (job_id,) in gateway.fetch("hold_waiting_members", {"group_id": group_id, "batch": batch})]
    if held:
        gateway.fetch("cancel_jobs", {"ids": array_of_integers(held), "actor": "pgbroker", "reason": reason})
    return len(held), bool(gateway.fetch_one("has_waiting_members", {"group_id": group_id})[0])
