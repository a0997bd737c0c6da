"""Explain why a live job is not running, and what to do about it."""

from shlex import quote
from typing import NamedTuple

from django_pgbroker.conf import get_settings
from django_pgbroker.operations.queries.celery_workers import is_run_by_celery, write_worker_command
from django_pgbroker.operations.queries.job_detail import JobDetail
from django_pgbroker.operations.queries.wait_causes import WaitCause
from django_pgbroker.operations.queries.wait_explanations import describe_cause, find_next_step, needs_worker

_ORDINARY = {
    WaitCause.DEPENDENCIES,
    WaitCause.CHUNK,
    WaitCause.NOT_DUE,
    WaitCause.RETRY_DELAY,
    WaitCause.RETRY_SHARE,
    WaitCause.ITS_TURN,
}


class Explanation(NamedTuple):
    cause: WaitCause
    message: str
    next_step: str | None


def explain_wait(detail: JobDetail) -> list[Explanation]:
    job = detail.job
    seconds_left = (job.available_at - job.read_at).total_seconds()
    is_celery = bool(detail.wait_causes) and is_run_by_celery(job)
    return [
        Explanation(each, describe_cause(each, seconds_left, is_celery=is_celery), _write_step(detail, each, is_celery))
        for each in detail.wait_causes
    ]


def _write_step(detail: JobDetail, cause: WaitCause, is_celery: bool) -> str | None:
    job = detail.job
    if is_celery and needs_worker(cause):
        return write_worker_command(job.queue)
    database = f" --database {quote(job._state.db)}" if job._state.db != get_settings().database else ""
    return f"manage.py {step}{database}" if (step := find_next_step(cause, job.queue.name)) else None


def needs_operator(detail: JobDetail) -> bool:
    return not _ORDINARY.issuperset(detail.wait_causes)
