"""Find the jobs for an export or an erasure, and check that the connection can see them."""

import json
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from psycopg import sql

from django_pgbroker.domain.names import INTERNAL_JOB_TYPES
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Row
from django_pgbroker.store.personal_data import rows


class Access(NamedTuple):
    role: str
    owner: str
    is_owner: bool
    sees_all_tenants: bool


class ScannedJob(NamedTuple):
    id: int
    tenant_id: int
    is_internal: bool
    arguments: Any


class StoredJob(NamedTuple):
    tenant_id: int
    job_type: str
    run_group_id: int | None
    file: str | None


def inspect_access(gateway: CallerGateway) -> Access:
    [(role, owner, is_owner, has_policies, are_ours)] = gateway.fetch("inspect_data_access")
    # The function only exists together with the policies.
    sees_all = not has_policies or (are_ours and rows.run(gateway, sql.SQL("select pgbroker.sees_all_tenants()"))[0][0])
    return Access(role, owner, is_owner, sees_all)


def scan_jobs(gateway: CallerGateway, tenant_id: int | None, keys: Iterable[str] | None) -> Iterator[ScannedJob]:
    """Yield the tenant's jobs that have one of these top-level keys in their arguments, and all internal jobs."""
    params = {
        "after": 0,
        "rows": rows.WINDOW,
        "tenant_id": tenant_id,
        "keys": None if keys is None else array_of_texts(keys),
        "internal": array_of_texts(INTERNAL_JOB_TYPES),
    }
    while params["after"] is not None:
        with rows.using_indexes(gateway):
            [(params["after"], found)] = gateway.fetch("scan_jobs", params)
        for job in map(ScannedJob._make, json.loads(found)):
            if job.arguments is True:
                for (text,) in _fetch(gateway, "read_stored_arguments", [job.id]):
                    yield job._replace(arguments=json.loads(text or "null"))
            else:
                yield job


def find_jobs(gateway: CallerGateway, ids: Iterable[int]) -> dict[int, StoredJob]:
    return {job_id: StoredJob(*rest) for job_id, *rest in _fetch(gateway, "find_stored_jobs", ids)}


def find_shared_rows(gateway: CallerGateway, job_ids: Iterable[int]) -> dict[str, dict[int, int]]:
    """Return the keys of the jobs' error groups and limit keys by table, each with the tenant ID of a job."""
    found: dict[str, dict[int, int]] = {"error_group": {}, "limit_key": {}}
    for table, key, tenant_id in _fetch(gateway, "find_shared_rows", job_ids):
        found[table][key] = tenant_id
    return found


def find_finished_transactions(gateway: CallerGateway, ids: Iterable[int]) -> set[int]:
    return {each for (each,) in _fetch(gateway, "find_finished_transactions", ids)}


def _fetch(gateway: CallerGateway, name: str, ids: Iterable[int]) -> list[Row]:
    with rows.using_indexes(gateway):
        return gateway.fetch(name, {"ids": array_of_integers(ids)})
