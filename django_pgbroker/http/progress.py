"""Signed tokens that let a browser follow one job or run group, and the view that progress bars poll."""

import time
from contextlib import nullcontext, suppress
from typing import Any, NamedTuple

from django.core import signing
from django.core.exceptions import SynchronousOnlyOperation
from django.http import HttpRequest, HttpResponse, JsonResponse

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import GroupNotFound, InvalidOption, JobNotFound, show_value
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import Duration, read_duration, split_result_id
from django_pgbroker.domain.workflows.dependency_states import GroupState
from django_pgbroker.http.responses import RequestError, describe_progress
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.queries.job_history import read_open_transaction, read_tenant, read_transaction_status
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
from django_pgbroker.registry import registry
from django_pgbroker.tenancy import (
    Scope,
    active_scope,
    choose_tenant,
    is_limited,
    require_tenant,
    tenant,
    unless_active,
)

#: How long to wait for a job that the page could not see. Another transaction may be about to commit it.
GRACE_SECONDS = 60

_SALT = "django_pgbroker.progress"

#: The states that a bar shows. Every other state is "waiting".
_JOB_STATES = {
    JobState.RUNNING: "running",
    JobState.COMPLETED: "completed",
    JobState.DEAD: "failed",
    JobState.CANCELLED: "cancelled",
    JobState.EXPIRED: "expired",
}


class Token(NamedTuple):
    """The content of a token. It is signed, not encrypted. Tokens outlive a deploy, so only append fields.

    Attributes:
        tenant: ``None`` if it is unknown and ``TENANCY`` is off.
        was_found: Whether the job or run group existed when the token was issued.
        transaction_id: The transaction that was open then, and may have created it.
        completed_seconds: For how long after ``issued_at`` a missing job is a success that ``keep`` omitted.
    """

    is_group: bool
    id: int
    database: str
    tenant: str | None
    issued_at: float
    max_age: float
    was_found: bool = False
    transaction_id: str | None = None
    completed_seconds: float = 0


def issue_token(target: object, max_age: Duration, tenant_name: str | None = None) -> str:
    """Return a token for a job handle, a job ID, a run group handle or a task result."""
    handle = _read_target(target)
    is_group = isinstance(handle, RunGroupHandle)
    name = handle.tenant if isinstance(handle, RunGroupHandle) else tenant_name
    if get_settings().tenancy:
        name = require_tenant(name) if name and is_limited() else choose_tenant(name)
    token = Token(is_group, int(handle.id), handle.using, name, time.time(), read_duration("max_age", max_age))
    # An async view can't query. Its token works, but can't tell a deleted job from an uncommitted one.
    with suppress(JobNotFound, GroupNotFound, SynchronousOnlyOperation):
        token = _inspect(token, handle)
    return signing.Signer(salt=_SALT).sign_object(token)


def _read_target(target: Any) -> JobHandle | RunGroupHandle:
    if isinstance(target, JobHandle | RunGroupHandle):
        return target
    is_task_result = hasattr(target, "task") and hasattr(target, "backend")
    if is_task_result and not getattr(target.task.get_backend(), "uses_pgbroker", False):
        raise InvalidOption(f"job_progress can't follow a task of TASKS[{target.backend!r}]. Use PgBrokerBackend.")
    given = target.id if is_task_result else target
    if isinstance(given, int | str) and not isinstance(given, bool) and (job_id := split_result_id(str(given))[0]):
        return JobHandle(job_id)
    raise InvalidOption(
        f"job_progress requires a job handle, a job ID, a run group handle or a task result, got {show_value(target)}. "
        "Check the variable's name. If there may be no job, put the tag inside {% if %}."
    )


@registry.tolerating_import_errors()
def _inspect(token: Token, handle: JobHandle | RunGroupHandle) -> Token:
    """Add the facts that explain a missing job later."""
    scope = active_scope.get() if is_limited() else None
    with unless_active(Scope((token.tenant,))) if token.tenant else nullcontext():
        if isinstance(handle, JobHandle):
            owner = read_tenant(handle)
            if scope and not scope.includes(owner):
                raise JobNotFound
            declared = registry.find(handle.job_type())
            keep = declared.keep if declared and not handle.status().is_finished else "all"
            # With keep="none", retention also deletes a failure, a day after it finishes.
            seconds = {"all": 0, "failures": token.max_age, "none": 86_400}[keep]
            token = token._replace(tenant=owner, completed_seconds=seconds)
        else:
            handle.status()
        return token._replace(was_found=True, transaction_id=read_open_transaction(handle.using))


def progress(request: HttpRequest, token: str) -> HttpResponse:
    try:
        content = Token(*signing.Signer(salt=_SALT).unsign_object(token))
    except signing.BadSignature:
        raise RequestError("invalid_token") from None
    if time.time() >= content.issued_at + content.max_age:
        raise RequestError("token_expired")
    with tenant(content.tenant) if content.tenant else nullcontext():
        state, reported = _read_state(content)
    is_finished = state not in ("waiting", "running")
    return JsonResponse({"state": state, "is_finished": is_finished, "progress": describe_progress(reported)})


def _read_state(token: Token) -> tuple[str, Progress | None]:
    # Ask first. A job that commits between the two queries would otherwise look deleted.
    transaction = read_transaction_status(token.database, token.transaction_id) if token.transaction_id else "committed"
    with suppress(JobNotFound, GroupNotFound):
        return _read_group(token) if token.is_group else _read_job(token)
    if transaction == "in progress" or (not token.was_found and time.time() < token.issued_at + GRACE_SECONDS):
        return "waiting", None
    is_omitted = token.completed_seconds and time.time() < token.issued_at + token.completed_seconds
    return "completed" if is_omitted and transaction == "committed" else "unknown", None


def _read_job(token: Token) -> tuple[str, Progress | None]:
    handle: JobHandle = JobHandle(token.id, token.database)
    if token.tenant and read_tenant(handle) != token.tenant:
        raise JobNotFound
    return _JOB_STATES.get(handle.status(), "waiting"), handle.progress()


def _read_group(token: Token) -> tuple[str, Progress | None]:
    handle = RunGroupHandle(token.id, name="", using=token.database)
    state, counts = handle.status(), handle.progress()
    reported = Progress(counts.finished, counts.members) if counts.members or counts.is_finished else None
    if state is GroupState.OPEN:
        return "running" if counts.finished else "waiting", reported
    return state.label, reported
