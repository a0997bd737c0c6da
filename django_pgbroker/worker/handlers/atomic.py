"""Run an atomic job: the handler's writes, the jobs it enqueues and its acknowledgement commit together."""

from collections.abc import Callable
from typing import Any

from django.db import transaction

from django_pgbroker import telemetry
from django_pgbroker.domain.records import ClaimedJob, Verdict
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.store.complete import CANCELLED, STALE, complete_job
from django_pgbroker.store.errors import find_sqlstate
from django_pgbroker.store.gateway import CallerGateway

_STOPS = {
    STALE: Stop(StopKind.LOST, "lease lost before commit; transaction rolled back"),
    CANCELLED: Stop(StopKind.CANCELLED, "cancelled before commit; transaction rolled back"),
}


def run_atomic(claim: ClaimedJob, alias: str, call: Callable[[], Any], judge: Callable[[Any], Verdict]) -> Verdict:
    """Run ``call`` in a transaction, and record the outcome that ``judge`` makes of its result before the commit.

    Exceptions from the handler or the commit propagate. If the connection was lost during a commit that succeeded, the
    fencing token rejects the failure that the caller then reports.
    """
    committed: list[bool] = []
    try:
        with transaction.atomic(using=alias, durable=True):
            # Registered first, so that it runs before a hook of the handler can raise.
            transaction.on_commit(lambda: committed.append(True), using=alias)
            verdict = judge(call())
            complete_job(CallerGateway(alias), verdict)
    except BaseException as error:
        if not committed:
            if stop := _STOPS.get(find_sqlstate(error) or ""):
                raise JobStopped(stop) from error
            raise
        message = f"The job completed, but {type(error).__name__} was raised after its commit."
        telemetry.error(
            "job.raised_after_commit", message, exc_info=error, job=claim.id,
            token=claim.lease_token,
        )  # fmt: skip
    return verdict._replace(is_recorded=True)
