"""Lock jobs for an erasure, and clear personal data from rows that are kept. Call these functions in a transaction."""

import json
from collections.abc import Iterable, Sequence

from django_pgbroker.domain.states import JobState
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_locks import LockedJob
from django_pgbroker.store.maintenance import advisory_lock_key
from django_pgbroker.store.personal_data.rows import Record

_SCRUBS = {"error_group": "scrub_error_groups", "limit_key": "scrub_limit_keys", "run_group": "scrub_run_groups"}


def try_lock_jobs(gateway: CallerGateway, ids: Iterable[int], *, are_finished: bool) -> list[LockedJob]:
    name = "lock_jobs_to_erase" if are_finished else "lock_jobs_to_cancel"
    found = gateway.fetch(name, {"ids": array_of_integers(ids)})
    return [LockedJob(job_id, JobState(state), *rest) for job_id, state, *rest in found]


def pause_error_grouping(gateway: CallerGateway) -> None:
    """Wait for the maintenance task that copies errors into their groups, and keep it from running."""
    gateway.execute("wait_for_lock", {"key": advisory_lock_key("error_grouper"), "is_shared": False})


def scrub(gateway: CallerGateway, table: str, keys: Iterable[int]) -> int:
    """Clear the text of these error groups, limit keys or run groups, and return how many changed."""
    params = {"ids": array_of_integers(keys)}
    scrubbed = gateway.execute(_SCRUBS[table], params)
    if table == "run_group":
        # A second statement sees the copies made by a transaction that the first one waited for.
        gateway.execute("scrub_group_dependents", params)
    return scrubbed


def replace_audit_entries(gateway: CallerGateway, entries: Sequence[Record]) -> int:
    by_id = {entry["id"]: entry for entry in entries}
    params = {"ids": array_of_integers(by_id), "entries": json.dumps(by_id, ensure_ascii=False)}
    return gateway.execute("scrub_audit_entries", params)


def delete_error_members(gateway: CallerGateway, ids: Iterable[int]) -> list[int]:
    """Delete rows of ``error_group_member``, and return the fingerprint of each."""
    return [each for (each,) in gateway.fetch("delete_error_members", {"ids": array_of_integers(ids)})]
