"""The currently running job, and the values that jobs enqueued by its handler inherit."""

from contextvars import ContextVar

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.job_spec import JobSpec
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.telemetry import report_correlation_id
from django_pgbroker.tenancy import active_scope, scope_of_job

running_claim: ContextVar[ClaimedJob | None] = ContextVar("pgbroker_running_claim", default=None)


def enter_job(claim: ClaimedJob) -> None:
    """Make the job and its tenant current. Call this in a context that is discarded when the job ends."""
    running_claim.set(claim)
    if claim.tenant_name != DEFAULT_TENANT or get_settings().tenancy:
        active_scope.set(scope_of_job(claim.tenant_name))


def find_parent_id() -> int | None:
    """Return the ID of the job whose handler is running."""
    parent = running_claim.get()
    return None if parent is None else parent.id


def resolve_created_by(given: str | None) -> str | None:
    """Return the ``created_by`` of a new job or run group."""
    parent = running_claim.get()
    return f"job {parent.id}" if given is None and parent else given


def inherit(spec: JobSpec) -> JobSpec:
    """Fill in the creator and correlation ID from the running job."""
    if (correlation_id := report_correlation_id.get()) and not spec.correlation_id:
        spec = spec._replace(correlation_id=correlation_id)
    if (parent := running_claim.get()) is None:
        return spec
    return spec._replace(
        correlation_id=spec.correlation_id or parent.correlation_id, created_by=resolve_created_by(spec.created_by)
    )
