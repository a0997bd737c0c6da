"""Log that a job needs an operator, because a failed dependency holds it or it is quarantined."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from django_pgbroker import telemetry
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.workflows.edge_rules import EdgeChange
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.job_queries import find_job_identity


def report_held(gateway: Gateway, holds: Sequence[EdgeChange]) -> Callable[[], None]:
    """Return a function to call after the commit. It logs one event, with the first held job and a count."""
    if not holds:
        return lambda: None
    job_id, reason = holds[0].edge.child_id, holds[0].reason
    return partial(
        telemetry.warning,
        "job.held",
        f"A job is on hold: {reason}. Run `manage.py pgbroker_jobs show {job_id}` for details.",
        about=find_job_identity(gateway, job_id),
        jobs=len({change.edge.child_id for change in holds}),
    )


def log_quarantined(reason: str, *, about: JobIdentity, **fields: Any) -> None:
    """Log that a job was quarantined, with the command that releases it."""
    message = f"Job quarantined: {reason}. Run `manage.py pgbroker_jobs release {about.job}` to retry it."
    telemetry.warning("job.quarantined", message, about=about, **fields)
