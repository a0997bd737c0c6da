"""Find, create and change schedules, in the caller's transaction."""

from collections.abc import Collection
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_datetimes, array_of_texts
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.tenancy import is_visible


class FoundSchedule(NamedTuple):
    """A stored schedule. The fields are the columns of the statement ``find_schedules``.

    Args:
        definition: JSON text.
        owner: The code base that declares it, or ``None`` if it was created manually.
        removed_at: When its owner stopped declaring it.
        counts_from: Occurrences after this time are still to be created.
        next_run_at: The first of those occurrences, or ``None`` if there are no more.
        now: The database's time.
    """

    id: int
    tenant_id: int
    tenant: str
    name: str
    definition: str
    is_enabled: bool
    owner: str | None
    removed_at: datetime | None
    counts_from: datetime
    next_run_at: datetime | None
    now: datetime

    @property
    def is_active(self) -> bool:
        """Whether the schedule creates occurrences."""
        return self.is_enabled and self.removed_at is None


class NewSchedule(NamedTuple):
    """A schedule to insert. Its name is unique within its tenant. ``FoundSchedule`` describes the fields."""

    tenant: str
    name: str
    definition: str
    is_enabled: bool
    owner: str | None
    created_by: str | None
    counts_from: datetime
    next_run_at: datetime | None


def find_schedules(
    gateway: CallerGateway, *, schedule_id: int | None = None, name: str | None = None, tenant: str | None = None
) -> list[FoundSchedule]:
    """Return up to 20 schedules with this ID or name, from one tenant or from all."""
    rows = gateway.fetch("find_schedules", {"id": schedule_id, "name": name, "tenant": tenant})
    return [found for found in map(FoundSchedule._make, rows) if is_visible(found.tenant)]


def lock_schedule(gateway: CallerGateway, schedule_id: int) -> FoundSchedule | None:
    """Lock a schedule until the transaction ends. Return ``None`` if it doesn't exist."""
    rows = gateway.fetch("lock_schedule", {"id": schedule_id})
    return FoundSchedule(*rows[0]) if rows else None


def create_schedule(gateway: CallerGateway, new: NewSchedule) -> tuple[int, int] | None:
    """Insert a schedule. Return its ID and its tenant's ID, or ``None`` if the tenant doesn't exist.

    Raises:
        django.db.IntegrityError: The tenant has a schedule with this name. The constraint is ``schedule_name_key``.
    """
    rows = gateway.fetch("create_schedule", new._asdict())
    return (int(rows[0][0]), int(rows[0][1])) if rows else None


def change_schedule(
    gateway: CallerGateway, schedule_id: int, definition: str, counts_from: datetime, next_run_at: datetime | None
) -> None:
    """Replace a schedule's definition and its next run time."""
    gateway.execute(
        "change_schedule",
        {"id": schedule_id, "definition": definition, "counts_from": counts_from, "next_run_at": next_run_at},
    )


def enable_schedule(
    gateway: CallerGateway, schedule_id: int, counts_from: datetime, next_run_at: datetime | None
) -> None:
    """Enable a schedule, counting occurrences from ``counts_from``."""
    gateway.execute("enable_schedule", {"id": schedule_id, "counts_from": counts_from, "next_run_at": next_run_at})


def disable_schedule(gateway: CallerGateway, schedule_id: int, disabled_by: str, reason: str | None) -> None:
    gateway.execute("disable_schedule", {"id": schedule_id, "disabled_by": disabled_by, "reason": reason})


def delete_schedule(gateway: CallerGateway, schedule_id: int) -> None:
    gateway.execute("delete_schedule", {"id": schedule_id})


def find_occurrences(gateway: CallerGateway, schedule_id: int, times: Collection[datetime]) -> frozenset[datetime]:
    """Return the ``times`` for which an occurrence has already been created."""
    rows = gateway.fetch("find_occurrences", {"schedule_id": schedule_id, "instants": array_of_datetimes(times)})
    return frozenset(time for (time,) in rows)


def lock_declared_schedules(
    gateway: CallerGateway, owner: str, names: Collection[tuple[str, str]], *, waits: bool = True
) -> tuple[list[FoundSchedule], frozenset[tuple[str, str]]]:
    """Lock the schedules that ``owner`` owns or declares, after waiting for other syncs of the same owner.

    Args:
        names: The (tenant, name) pairs that the owner declares.
        waits: Whether to wait for schedules that another transaction has locked.

    Returns:
        The locked schedules, and the (tenant, name) pairs of those that were skipped.
    """
    gateway.fetch("lock_schedule_owner", {"owner": owner})
    rows = gateway.fetch(
        "lock_declared_schedules" if waits else "try_lock_declared_schedules",
        {
            "owner": owner,
            "tenants": array_of_texts(tenant for tenant, _ in names),
            "names": array_of_texts(name for _, name in names),
        },
    )
    found = [FoundSchedule(*row) for row in rows]
    return (
        [each for each in found if each.now is not None],
        frozenset((each.tenant, each.name) for each in found if each.now is None),
    )


def restore_schedule(
    gateway: CallerGateway, schedule_id: int, definition: str, counts_from: datetime, next_run_at: datetime | None
) -> None:
    """Restore a removed schedule that is declared again."""
    gateway.execute(
        "restore_schedule",
        {"id": schedule_id, "definition": definition, "counts_from": counts_from, "next_run_at": next_run_at},
    )
