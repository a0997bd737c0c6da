"""Update stored payloads: external files, re-encrypted arguments and upcast headers."""

from collections.abc import Iterable

from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.store.arrays import array_of_integers, array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Gateway, Row
from django_pgbroker.store.job_changes import edit_job
from django_pgbroker.store.job_locks import LockedJob


def name_file(gateway: CallerGateway, job_id: int) -> str:
    """Return a new file name in ``PAYLOAD_STORAGE``. Call this in the transaction that stores the name."""
    [(name,)] = gateway.fetch("name_payload_file", {"id": job_id})
    return str(name)


def has_placeholder(gateway: CallerGateway, job_id: int, placeholder: str) -> bool:
    """Return whether the job's payload has this placeholder instead of a file name."""
    return bool(gateway.fetch("has_payload_placeholder", {"id": job_id, "placeholder": placeholder}))


def set_file(gateway: CallerGateway, job_id: int, name: str) -> None:
    """Replace the placeholder with the file name."""
    gateway.execute("set_payload_file", {"id": job_id, "name": name})


def find_folder(gateway: Gateway | CallerGateway) -> tuple[str, str, int, int]:
    """Return the folder, this database as an owner, the time, and an ID below which all transactions have finished."""
    [(folder, owner, now, horizon)] = gateway.fetch("find_payload_folder")
    return folder, owner, now, horizon


def find_used_files(gateway: Gateway, job_ids: Iterable[int]) -> set[str]:
    return {name for (name,) in gateway.fetch("find_payload_files", {"ids": array_of_integers(job_ids)})}


def find_sensitive_jobs(gateway: CallerGateway, job_types: Iterable[str], after: int, batch: int) -> list[Row]:
    params = {"after": after, "batch": batch, "job_types": array_of_texts(job_types)}
    return list(gateway.fetch("find_sensitive_jobs", params))


def rewrite_arguments(gateway: CallerGateway, job: LockedJob, arguments: str, version: int) -> None:
    if job.state.is_finished:
        gateway.fetch("reencrypt_archived_job", {"id": job.id, "arguments": arguments})
    else:
        edit_job(gateway, job.id, arguments, version, is_dead_letter=False)


def set_upcast_header(gateway: CallerGateway, claim: ClaimedJob, header: str) -> None:
    """Merge JSON text into the headers of a job, unless the claim has ended."""
    gateway.execute("set_upcast_header", {"id": claim.id, "token": claim.lease_token, "header": header})
