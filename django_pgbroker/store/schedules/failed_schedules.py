"""Find the schedules that are waiting for a retry, and retry them early."""

from collections.abc import Collection
from datetime import datetime

from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway


def find_failed_schedules(gateway: Gateway) -> set[tuple[int, datetime]]:
    """Return each failing schedule's ID, with a time that identifies the run that failed."""
    return set(gateway.fetch("find_failed_schedules"))


def wake_failed_schedules(gateway: CallerGateway, ids: Collection[int]) -> None:
    """Make these schedules due. If the transaction rolls back, they keep their retry delay."""
    gateway.execute("wake_failed_schedules", {"ids": array_of_integers(ids)})
