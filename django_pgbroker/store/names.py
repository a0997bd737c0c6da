"""Find and create the rows of queues, job types and tenants. Called by enqueue and where names are declared."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from django_pgbroker.store.gateway import CallerGateway, separate_transaction

LOCK_TIMEOUT_MILLISECONDS = 2000


@dataclass(frozen=True)
class Names:
    """Names that should have rows.

    Args:
        queues: name to the seconds of ageing that a new queue gets.
        job_types: names of job types.
        tenants: names of tenants.
    """

    queues: Mapping[str, int] = field(default_factory=dict)
    job_types: Collection[str] = ()
    tenants: Collection[str] = ()

    def __bool__(self) -> bool:
        return bool(self.queues or self.job_types or self.tenants)

    def __str__(self) -> str:
        given = [("queue", self.queues), ("job type", self.job_types), ("tenant", self.tenants)]
        return ", ".join(f"{kind} {name!r}" for kind, group in given for name in group)


def find_missing_names(gateway: CallerGateway, names: Names) -> Names:
    """Return the names that the caller's transaction cannot see."""
    params = {"queues": list(names.queues), "job_types": list(names.job_types), "tenants": list(names.tenants)}
    [(queues, job_types, tenants)] = gateway.fetch_guarded("find_names", params)
    return Names({queue: names.queues[queue] for queue in queues}, job_types, tenants)


def add_names(gateway: CallerGateway, names: Names) -> None:
    """Create the rows that do not exist. Never in a caller's transaction: every other first user would wait for it.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    queues = sorted(names.queues)
    gateway.execute(
        "add_names",
        {
            "queues": queues,
            "ageing": [names.queues[name] for name in queues],
            "job_types": sorted(names.job_types),
            "tenants": sorted(names.tenants),
        },
    )


def find_patience(gateway: CallerGateway) -> int:
    """How long another connection may wait for names, in milliseconds: no longer than the caller's transaction would.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    [(limit,)] = gateway.fetch("read_lock_timeout")
    return min(LOCK_TIMEOUT_MILLISECONDS, limit or LOCK_TIMEOUT_MILLISECONDS)


def add_names_apart(alias: str, names: Names, lock_timeout_milliseconds: int) -> None:
    """Create the rows that do not exist in a transaction of its own, on a second connection.

    Args:
        alias: a key of ``settings.DATABASES``.
        names: that should have rows.
        lock_timeout_milliseconds: the longest wait for a name that another transaction is about to create.

    Raises:
        django.db.DatabaseError: as the server answered, or no connection is to be had.
    """
    with separate_transaction(alias, lock_timeout_milliseconds) as gateway:
        add_names(gateway, names)


def find_queue_names(gateway: CallerGateway) -> list[str]:
    """The names of all queues, sorted.

    Raises:
        django.db.DatabaseError: as the server answered.
    """
    return [str(name) for (name,) in gateway.fetch("find_queue_names")]
