"""Find and create the rows of queues, job types and tenants."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway, autocommit

LOCK_TIMEOUT_MILLISECONDS = 2000

#: Without a second connection, a name stays locked until the transaction of its first user ends.
_LONG_LOCK_TIMEOUT_MILLISECONDS = 5000


@dataclass(frozen=True)
class Names:
    """Names of queues, job types and tenants. ``queues`` maps each name to the ``ageing_seconds`` for a new queue."""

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


def add_names(gateway: CallerGateway | Gateway, names: Names) -> None:
    """Create the missing rows. Other users of the names wait until the transaction ends."""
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


def add_names_with_ids(gateway: CallerGateway, kind: str, names: Mapping[int, str]) -> None:
    """Create each ``tenant``, ``queue`` or ``jobtype`` whose ID and name are both free."""
    gateway.execute("add_names_with_ids", {"kind": kind, "ids": list(names), "names": list(names.values())})


def find_lock_timeout(gateway: CallerGateway) -> int:
    """Return the lock timeout for creating names, in milliseconds. It is at most that of the caller's transaction."""
    [(limit,)] = gateway.fetch("read_lock_timeout")
    return min(LOCK_TIMEOUT_MILLISECONDS, limit or LOCK_TIMEOUT_MILLISECONDS)


def add_names_in_savepoint(gateway: CallerGateway, names: Names) -> None:
    """Create the missing rows in the caller's transaction, which keeps its lock timeout and survives an error."""
    with gateway.all_or_nothing():
        [(limit,)] = gateway.fetch("read_lock_timeout")
        milliseconds = min(_LONG_LOCK_TIMEOUT_MILLISECONDS, limit or _LONG_LOCK_TIMEOUT_MILLISECONDS)
        gateway.run_unwrapped(f"set local lock_timeout = {milliseconds:d}")
        add_names(gateway, names)
        gateway.run_unwrapped(f"set local lock_timeout = {limit:d}")


def find_queue_names(gateway: CallerGateway) -> list[str]:
    """Return the names of all queues, sorted."""
    return [str(name) for (name,) in gateway.fetch("find_queue_names")]


def find_queue_ids(gateway: Gateway, names: Iterable[str]) -> dict[str, int]:
    """Map queue names to IDs. Unknown names are left out."""
    return dict(gateway.fetch("find_queue_ids", {"names": array_of_texts(names)}))


def find_other_queues(gateway: Gateway, known_ids: Iterable[int]) -> dict[str, int]:
    """Map the names of all other queues to their IDs."""
    return dict(gateway.fetch("find_other_queues", {"ids": array_of_integers(known_ids)}))


def find_job_type_ids(gateway: Gateway, names: Iterable[str]) -> dict[str, int]:
    """Map job type names to IDs. Unknown names are left out."""
    return dict(gateway.fetch("find_job_type_ids", {"names": array_of_texts(names)}))


def set_celery_name(gateway: CallerGateway, queue: str, name: str) -> None:
    """Store Celery's name for a queue, unless it has one."""
    with gateway.all_or_nothing(read_committed=True):
        gateway.fetch("set_celery_name", {"queue": queue, "name": name})


def find_celery_name(gateway: CallerGateway, queue: str) -> str | None:
    with autocommit(gateway.connection):
        return next((name for (name,) in gateway.fetch_guarded("find_celery_name", {"queue": queue})), None)
