"""Lock, take and prune deduplication keys, and merge duplicates into the jobs that hold them."""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from itertools import batched
from math import inf
from typing import NamedTuple

from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.limits.deduplication import JobKey
from django_pgbroker.domain.limits.merging import KeyHolder, MergeOptions
from django_pgbroker.store.arrays import array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.enqueue import write_spec
from django_pgbroker.store.gateway import CallerGateway, Gateway, Params

#: The maximum number of jobs that one ``replace_jobs`` statement updates.
_REPLACE_BATCH = 500


class Holder(NamedTuple):
    """The job that holds a key, the ``request`` of an idempotency key, and the seconds left of the key's period."""

    job_id: int
    request: str | None
    held_for: float = 0


class PrunePosition(NamedTuple):
    """The last key that pruning has checked."""

    held_until: datetime = datetime(1970, 1, 1, tzinfo=UTC)
    key: str = "0" * 32


def insert_keyed_job(gateway: CallerGateway, job: NewJob) -> tuple[Holder, bool] | None:
    """Insert a job that has one key, unless the key is held. Return the holder and whether the job is a duplicate.

    Returns ``None`` if the queue, job type or tenant does not exist, or if a job may hold a former key.
    """
    [key] = job.keys
    spec = write_spec(job.spec)
    if key.former and not key.request:  # These differ for each job, so they are added to the cached text.
        spec = f'{spec[:-1]},"former_keys":"{_array_of_hashes(key.former)}"}}'
    params = {
        "spec": spec, "arguments": job.arguments, "headers": job.headers,
        "key": key.id, "period": key.rule.period, "request": key.request,
    }  # fmt: skip
    [(job_id, request, is_duplicate)] = gateway.fetch_guarded("insert_keyed_job", params)
    return None if job_id is None else (Holder(job_id, request and request.hex), is_duplicate)


def lock_keys(gateway: CallerGateway, keys: Collection[str]) -> dict[str, Holder]:
    """Lock distinct keys until the transaction ends, and return the holders of those that are held."""
    if gateway.execute("lock_deduplication_keys", {"keys": array_of_texts(keys)}) == len(keys):
        return {}
    return find_holders(gateway, keys)


def find_holders(gateway: CallerGateway, keys: Collection[str]) -> dict[str, Holder]:
    rows = gateway.fetch("find_key_holders", {"keys": array_of_texts(keys)})
    return {key.hex: Holder(job_id, request and request.hex, held_for) for key, job_id, request, held_for in rows}


def may_be_held(gateway: CallerGateway, keys: Collection[str]) -> bool:
    """Return whether any of the keys has a row. This is a quick check for keys that rarely exist."""
    return bool(keys and gateway.fetch("has_job_keys", {"keys": _array_of_hashes(keys)}))


def take_keys(gateway: CallerGateway, taken: Collection[tuple[JobKey, int, str]]) -> None:
    """Give locked keys to jobs. Each item is a key, the job's ID and its tenant."""
    if taken:
        gateway.execute("take_job_keys", _write_keys(taken))


def _write_keys(taken: Collection[tuple[JobKey, int, str]]) -> Params:
    keys, job_ids, tenants = zip(*taken, strict=True)
    return {
        "keys": _array_of_hashes([key.id for key in keys]),
        "job_ids": array_of_integers(job_ids),
        "tenants": array_of_texts(tenants),
        "periods": array_of_numbers(key.rule.period for key in keys),
        "requests": _array_of_hashes([key.request or "NULL" for key in keys]),
    }


def _array_of_hashes(hashes: Iterable[str]) -> str:
    """Like ``array_of_texts()``, for hexadecimal digits, which need no quotes."""
    return "{" + ",".join(hashes) + "}"


def insert_keys(gateway: CallerGateway, jobs: Sequence[NewJob], job_ids: Sequence[int]) -> None:
    """Create the keys of new jobs. Raises ``IntegrityError`` if a key has a row."""
    taken = [(key, job_id, job.spec.tenant) for job, job_id in zip(jobs, job_ids, strict=True) for key in job.keys]
    gateway.execute("insert_job_keys", _write_keys(taken))


def release_key(gateway: CallerGateway, key_id: str, job_id: int) -> None:
    """Remove a key from a job, if the job still has it."""
    gateway.execute("release_job_key", {"key": key_id, "job_id": job_id})


def find_archived_arguments(gateway: CallerGateway, ids: Iterable[int]) -> dict[int, tuple[str, int]]:
    """Return the arguments of finished jobs as JSON text, and their versions."""
    rows = gateway.fetch("find_archived_arguments", {"ids": array_of_integers(ids)})
    return {job_id: (text, version) for job_id, text, version in rows}


def find_older_jobs(gateway: CallerGateway, names: Iterable[str], version: int) -> list[tuple[int, str, float]]:
    """Return the ID, tenant and age of each unfinished job with one of these names and an older version."""
    return gateway.fetch("find_older_jobs", {"names": array_of_texts(names), "version": version})


def prune_keys(gateway: Gateway, after: PrunePosition, batch: int) -> tuple[int, PrunePosition | None]:
    """Delete the free keys among the next ``batch``. Return their number and the next position, or ``None``."""
    params = {"after": after.held_until, "after_key": after.key, "batch": batch}
    keys, held_until, key = gateway.fetch_one("lock_free_job_keys", params)
    deleted = gateway.execute("delete_free_job_keys", {"keys": keys})
    return deleted, None if key is None else PrunePosition(held_until, key)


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
        options = MergeOptions(*row[6:])
        options = options._replace(retry=json.loads(str(options.retry or "null")))
        holders[job_id] = KeyHolder(job_type, version, options, *row[:6])
    return holders


def keep_unfinished(gateway: CallerGateway, job_id: int) -> bool:
    """Keep a job from finishing until the transaction ends. Return ``False`` if it has finished already."""
    return bool(gateway.fetch("lock_parent_jobs", {"ids": array_of_integers([job_id])}))


def extend_expiry(gateway: CallerGateway, times: Mapping[int, tuple[float, float]]) -> None:
    """Let locked jobs start and finish at least this many seconds from now."""
    ids = sorted(times)
    expiries, deadlines = (
        array_of_numbers(None if seconds == inf else seconds for seconds in column)
        for column in zip(*map(times.__getitem__, ids), strict=True)
    )
    gateway.execute("extend_expiry", {"ids": array_of_integers(ids), "expiries": expiries, "deadlines": deadlines})


def mark_merged_occurrences(gateway: CallerGateway, ids: Collection[int]) -> None:
    """Keep schedules from cancelling these waiting jobs, which now stand in for a duplicate."""
    if ids:
        gateway.execute("mark_merged_occurrences", {"ids": array_of_integers(ids)})


def replace_jobs(gateway: CallerGateway, newest: Mapping[int, NewJob]) -> None:
    """Give locked jobs the arguments and the options of their duplicates, whose queues and job types must exist."""
    for ids in batched(sorted(newest), _REPLACE_BATCH):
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
