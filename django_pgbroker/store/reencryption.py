"""Find and rewrite the jobs that have sensitive arguments."""

from collections.abc import Iterable

from django_pgbroker.store.arrays import array_of_texts
from django_pgbroker.store.gateway import CallerGateway, Row
from django_pgbroker.store.held_jobs import HeldJob
from django_pgbroker.store.job_changes import edit_job


def find_sensitive_jobs(gateway: CallerGateway, job_types: Iterable[str], after: int, batch: int) -> list[Row]:
    params = {"after": after, "batch": batch, "job_types": array_of_texts(job_types)}
    return list(gateway.fetch("find_sensitive_jobs", params))


def rewrite_arguments(gateway: CallerGateway, job: HeldJob, arguments: str, version: int) -> None:
    if job.state.is_finished:
        gateway.fetch("reencrypt_archived_job", {"id": job.id, "arguments": arguments})
    else:
        edit_job(gateway, job.id, arguments, version, is_dead_letter=False)
