"""Look up IDs by name."""

from collections.abc import Iterable

from django_pgbroker.store.arrays import array_of_texts
from django_pgbroker.store.gateway import Gateway


def find_queue_ids(gateway: Gateway, names: Iterable[str]) -> dict[str, int]:
    """Map queue names to IDs. Unknown names are left out."""
    return dict(gateway.fetch("find_queue_ids", {"names": array_of_texts(names)}))


def find_job_type_ids(gateway: Gateway, names: Iterable[str]) -> dict[str, int]:
    """Map job type names to IDs. Unknown names are left out."""
    return dict(gateway.fetch("find_job_type_ids", {"names": array_of_texts(names)}))
