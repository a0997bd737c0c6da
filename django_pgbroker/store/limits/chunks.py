"""Let the jobs of a type with ``chunk_wait`` wait until their chunk is full. ``chunks.sql`` explains how."""

from collections.abc import Iterable, Mapping
from typing import Any

import psycopg

from django_pgbroker.registry import registry
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.enqueue import write_json
from django_pgbroker.store.gateway import CallerGateway, Gateway


def send_gather_chunk(
    gateway: Gateway, claim: Mapping[str, Any], size: int, wait_seconds: float
) -> psycopg.Cursor[Any]:
    """Pass this to ``send_admit_jobs()``, with the parameters of the ``claim``."""
    return gateway.send("gather_chunk", {**claim, "size": size, "wait_seconds": wait_seconds})


def wake_waiting_chunks(gateway: Gateway, job_type_ids: Iterable[int]) -> int:
    """Make the jobs pending that wait for their chunk to fill, and return their number."""
    return gateway.execute("wake_waiting_chunks", {"job_type_ids": array_of_integers(job_type_ids)})


def declare_chunks(gateway: CallerGateway) -> None:
    """Store which of the registered job types have ``chunk_wait``. Call ``lock_limits()`` first."""
    chunks = [
        {
            "target": name,
            "key_pattern": "\x1f".join(limit.key_pattern for limit in each.limits),
            "key_arguments": [argument for limit in each.limits for argument in limit.key_arguments],
            "defaults": {key: value for limit in each.limits for key, value in (limit.defaults or {}).items()},
        }
        for each in registry.all()
        if each.chunk_wait_seconds is not None
        for name in each.names
    ]
    gateway.execute("declare_chunks", {"chunks": write_json(chunks), "job_types": array_of_texts(registry.names())})
