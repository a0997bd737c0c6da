"""Say in the log that jobs wait for a person from now on. For workers and duties."""

from collections.abc import Sequence
from typing import Any

from django_pgbroker import telemetry
from django_pgbroker.domain.workflows.edge_fates import Change


def tell_held(holds: Sequence[Change]) -> None:
    """One line for all jobs that a committed transaction has held, which names the first; none for none."""
    if not holds:
        return
    job_id, reason = holds[0].edge.child_id, holds[0].reason
    telemetry.warning(
        "job.held",
        f"A job is on hold: {reason}. Run `manage.py pgbroker_jobs show {job_id}` for details.",
        job=job_id,
        jobs=len({change.edge.child_id for change in holds}),
    )


def tell_quarantined(reason: str, *, job: int, **fields: Any) -> None:
    """One line for a job that was put in quarantine, with the command that releases it."""
    message = f"Job quarantined: {reason}. Run `manage.py pgbroker_jobs release {job}` to retry it."
    telemetry.warning("job.quarantined", message, job=job, **fields)
