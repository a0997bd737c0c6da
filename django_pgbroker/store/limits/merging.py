"""Read and change the jobs that duplicates resolve to."""

import json
from collections.abc import Collection, Iterable, Mapping
from itertools import batched
from math import inf
from typing import NamedTuple

from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.limits.merging import KeyHolder, Terms
from django_pgbroker.store.arrays import array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.enqueue import write_spec
from django_pgbroker.store.gateway import CallerGateway

#: Limits the size of one statement.
_REPLACED_AT_ONCE = 500


class StoredCall(NamedTuple):
    """The values that a job was enqueued with. The arguments and the headers are JSON text."""

    job_type: str
    version: int
    arguments: str
    headers: str | None
    run_group_id: int | None


def find_stored_calls(gateway: CallerGateway, ids: Collection[int]) -> dict[int, StoredCall]:
    """Return the jobs that still exist, by ID."""
    rows = gateway.fetch("find_stored_calls", {"ids": array_of_integers(ids)}) if ids else ()
    return {job_id: StoredCall(*row) for job_id, *row in rows}


def find_abandoned(gateway: CallerGateway, ids: Collection[int]) -> set[int]:
    """Return the IDs of the jobs that were cancelled or have expired."""
    rows = gateway.fetch("find_abandoned_jobs", {"ids": array_of_integers(ids)}) if ids else ()
    return {job_id for (job_id,) in rows}


def lock_waiting_holders(gateway: CallerGateway, ids: Iterable[int], replaced: Iterable[int]) -> set[int]:
    """Lock and return the waiting jobs that can expire, and the jobs in ``replaced`` that have not started."""
    params = {"ids": array_of_integers(ids), "replaced": array_of_integers(replaced)}
    return {job_id for (job_id,) in gateway.fetch("lock_waiting_holders", params)}


def describe_holders(gateway: CallerGateway, ids: Iterable[int]) -> dict[int, KeyHolder]:
    """Return the jobs that have not finished, by ID."""
    holders = {}
    for job_id, job_type, version, *row in gateway.fetch("describe_key_holders", {"ids": array_of_integers(ids)}):
        terms = Terms(*row[5:])
        terms = terms._replace(retry=json.loads(str(terms.retry or "null")))
        holders[job_id] = KeyHolder(job_type, version, terms, *row[:5])
    return holders


def keep_unfinished(gateway: CallerGateway, job_id: int) -> bool:
    """Keep a job from finishing until the transaction ends. Return ``False`` if it has finished already."""
    return bool(gateway.fetch("hold_parent_jobs", {"ids": array_of_integers([job_id])}))


def extend_expiry(gateway: CallerGateway, times: Mapping[int, tuple[float, float]]) -> None:
    """Let locked jobs start and finish at least this many seconds from now."""
    ids = sorted(times)
    expiries, deadlines = (
        array_of_numbers(None if seconds == inf else seconds for seconds in column)
        for column in zip(*map(times.__getitem__, ids), strict=True)
    )
    gateway.execute("extend_expiry", {"ids": array_of_integers(ids), "expiries": expiries, "deadlines": deadlines})


def replace_jobs(gateway: CallerGateway, newest: Mapping[int, NewJob]) -> None:
    """Give locked jobs the arguments and the options of their duplicates, whose queues and job types must exist."""
    for ids in batched(sorted(newest), _REPLACED_AT_ONCE):
        jobs = [newest[job_id] for job_id in ids]
        params = {
            "ids": array_of_integers(ids),
            "specs": array_of_texts(write_spec(job.spec) for job in jobs),
            "arguments": array_of_texts(job.arguments for job in jobs),
            "headers": array_of_texts(job.headers for job in jobs),
            "waits": array_of_numbers(job.keys[-1].rule.wait for job in jobs),
            "max_waits": array_of_numbers(job.keys[-1].rule.max_wait for job in jobs),
        }
        gateway.execute("replace_jobs", params)
