"""Find, create and change schedules. Called by the verbs on schedules, in their transactions."""

from collections.abc import Collection
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_moments, array_of_texts
from django_pgbroker.store.gateway import CallerGateway


class FoundSchedule(NamedTuple):
    """A schedule as a verb finds it. The fields are the columns of ``find_schedules.sql``, in their order.

    Args:
        definition: JSON as text.
        is_enabled: whether nobody has disabled it.
        owner: the code base that declares it; None for one that people have made.
        removed_at: since when that does not declare it any more.
        counts_from: what is after this instant is still to be made.
        next_run_at: the first of it; None when there is none any more.
        now: the database's time.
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
        """Whether its occurrences are made."""
        return self.is_enabled and self.removed_at is None


class NewSchedule(NamedTuple):
    """A schedule to be stored.

    Args:
        tenant: whose it is.
        name: given once within the tenant.
        definition: JSON as text.
        is_enabled: whether its occurrences are made.
        owner: the code base that declares it.
        created_by: who made it.
        counts_from: what is after this instant is to be made.
        next_run_at: the first of it.
    """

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
    """The schedules of this id or name, of all tenants or of one; twenty at most.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch("find_schedules", {"id": schedule_id, "name": name, "tenant": tenant})
    return [FoundSchedule(*row) for row in rows]


def hold_schedule(gateway: CallerGateway, schedule_id: int) -> FoundSchedule | None:
    """Hold a schedule until the end of the transaction; None when it is gone.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch("hold_schedule", {"id": schedule_id})
    return FoundSchedule(*rows[0]) if rows else None


def create_schedule(gateway: CallerGateway, new: NewSchedule) -> tuple[int, int] | None:
    """Store a schedule, and answer its id and its tenant's; None when the tenant does not exist.

    Raises:
        django.db.DatabaseError: as the server answered; of ``schedule_name_key`` when the tenant has one of this name.
    """
    rows = gateway.fetch("create_schedule", new._asdict())
    return (int(rows[0][0]), int(rows[0][1])) if rows else None


def change_schedule(
    gateway: CallerGateway, schedule_id: int, definition: str, counts_from: datetime, next_run_at: datetime | None
) -> None:
    """Give a schedule another definition, and the instant that comes next by it.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    gateway.execute(
        "change_schedule",
        {"id": schedule_id, "definition": definition, "counts_from": counts_from, "next_run_at": next_run_at},
    )


def enable_schedule(
    gateway: CallerGateway, schedule_id: int, counts_from: datetime, next_run_at: datetime | None
) -> None:
    """Have a schedule run again, from the given instant on.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    gateway.execute("enable_schedule", {"id": schedule_id, "counts_from": counts_from, "next_run_at": next_run_at})


def disable_schedule(gateway: CallerGateway, schedule_id: int, disabled_by: str, reason: str | None) -> None:
    """Have a schedule rest.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    gateway.execute("disable_schedule", {"id": schedule_id, "disabled_by": disabled_by, "reason": reason})


def delete_schedule(gateway: CallerGateway, schedule_id: int) -> None:
    """Forget a schedule.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    gateway.execute("delete_schedule", {"id": schedule_id})


def find_occurrences(gateway: CallerGateway, schedule_id: int, instants: Collection[datetime]) -> frozenset[datetime]:
    """Those of the instants that have been made already.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    rows = gateway.fetch("find_occurrences", {"schedule_id": schedule_id, "instants": array_of_moments(instants)})
    return frozenset(instant for (instant,) in rows)


def hold_declared_schedules(
    gateway: CallerGateway, owner: str, names: Collection[tuple[str, str]], *, waits: bool = True
) -> tuple[list[FoundSchedule], frozenset[tuple[str, str]]]:
    """Hold what a code base owns, and what is called as it wants to call its own, after others that sync the same.

    Args:
        gateway: the caller's, in a transaction.
        owner: the code base.
        names: tenants and names that it declares.
        waits: whether to wait for those that another transaction holds.

    Returns:
        Those that are held now, and tenants and names of those that another transaction holds.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    gateway.fetch("lock_schedule_owner", {"owner": owner})
    rows = gateway.fetch(
        "hold_declared_schedules" if waits else "hold_free_declared_schedules",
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


def remove_schedule(gateway: CallerGateway, schedule_id: int) -> None:
    """Have a schedule rest that its code base does not declare any more.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    gateway.execute("remove_schedule", {"id": schedule_id})


def restore_schedule(
    gateway: CallerGateway, schedule_id: int, definition: str, counts_from: datetime, next_run_at: datetime | None
) -> None:
    """Take a schedule up again that its code base declares again.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    gateway.execute(
        "restore_schedule",
        {"id": schedule_id, "definition": definition, "counts_from": counts_from, "next_run_at": next_run_at},
    )


def rename_schedule(gateway: CallerGateway, schedule_id: int, name: str) -> None:
    """Rename a schedule that this transaction has locked."""
    gateway.execute("rename_schedule", {"id": schedule_id, "name": name})
