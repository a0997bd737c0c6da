"""Raise an error or a warning when a duplicate asks for something that it doesn't get."""

from django_pgbroker.domain.caller_warnings import warn_caller
from django_pgbroker.domain.errors import DuplicateJob, IdempotencyKeyReused, PgbrokerError
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.limits.deduplication import JobKey
from django_pgbroker.domain.limits.merging import KeyHolder, Terms, list_ignored
from django_pgbroker.runtime.key_holders import is_same_request
from django_pgbroker.runtime.running_claim import name_creator
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits.deduplication import Holder


def check_request(gateway: CallerGateway, job: NewJob, key: JobKey, holder_id: int | None, request: str | None) -> None:
    """Raise an error unless ``job`` repeats the holder of its idempotency key, which is new if it has no ID."""
    if key.request == request:
        return
    if holder_id is None or not is_same_request(gateway, key, job.spec.tenant, Holder(holder_id, request)):
        message = (
            f"This idempotency key was already used for {_name(holder_id)}, which has a different job type, arguments "
            "or run group. If the arguments of a repeat can differ, pass idempotency_conflict='ignore'. Only use "
            "another key if this is another request."
        )
        raise _blame(IdempotencyKeyReused(message, holder_id), job)


def report_duplicate(job: NewJob, holder_id: int | None, requested: Terms, status: KeyHolder | None) -> None:
    """Raise ``DuplicateJob`` if the job type asks for that. Otherwise warn about the options that have no effect."""
    action, name = job.keys[-1].rule.on_conflict, job.spec.job_type
    if action == "raise":
        message = (
            f"The unique key of this {name!r} job is held by {_name(holder_id)}. Use that job, or enqueue again when "
            "the key is free."
        )
        raise _blame(DuplicateJob(message, holder_id), job)
    if action == "skip" or status is None:
        return
    if is_own(job, holder_id):
        warn_caller(f"A unique {name!r} job enqueued itself, which had no effect. To run it again, pass a delay.")
    elif ignored := list_ignored(requested, status):
        warn_caller(
            f"A duplicate of a unique {name!r} job asked for another {' and '.join(ignored)}, which had no effect. To "
            "apply the newest options, use Unique(on_conflict='replace')."
        )
    report_other_creator(job, requested, status)


def report_other_creator(job: NewJob, requested: Terms, status: KeyHolder) -> None:
    """Warn about a ``created_by`` that has no effect, unless it is the default in a handler or for an operator."""
    is_default = job.is_audited or str(requested.created_by).startswith("job ")
    if requested.created_by not in (None, status.terms.created_by) and not is_default:
        warn_caller(
            f"A duplicate of a {job.spec.job_type!r} job has another created_by, but a job's creator never changes. "
            "To record every caller, use tags."
        )


def is_own(job: NewJob, holder_id: int | None) -> bool:
    """Return whether the holder's handler made the call. A forwarded call only has its ``created_by`` to show that."""
    return f"job {holder_id}" in (name_creator(None), job.spec.created_by)


def _name(holder_id: int | None) -> str:
    return "an earlier job in the same call" if holder_id is None else f"job {holder_id}"


def _blame[T: PgbrokerError](error: T, job: NewJob) -> T:
    error.index = job.item
    return error
