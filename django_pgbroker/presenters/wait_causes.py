"""Explain why a live job is not running, and what to do about it."""

from shlex import quote
from typing import NamedTuple

from django_pgbroker.conf import get_settings
from django_pgbroker.operations.queries.job_detail import JobDetail
from django_pgbroker.operations.queries.wait_causes import WaitCause
from django_pgbroker.operations.queries.wait_explanations import describe_cause, find_next_step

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
    database = f" --database {quote(job._state.db)}" if job._state.db != get_settings().database else ""
    steps = {cause: find_next_step(cause, job.queue.name) for cause in detail.wait_causes}
    return [
        Explanation(cause, describe_cause(cause, seconds_left), f"manage.py {step + database}" if step else None)
        for cause, step in steps.items()
    ]


def needs_operator(detail: JobDetail) -> bool:
    return not _ORDINARY.issuperset(detail.wait_causes)
