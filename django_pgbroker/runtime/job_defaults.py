"""The options of a job whose caller passes none: those of its job type, then those in the settings."""

from django_pgbroker.conf import Settings, is_configured
from django_pgbroker.conf.declarations import MAX_ATOMIC_SECONDS, MAX_TIMEOUT_SECONDS
from django_pgbroker.domain.names import find_route
from django_pgbroker.registry import JobType


def default_queue(job_type: JobType, settings: Settings) -> str:
    """Return the queue for a tenant that has none of its own."""
    routed = next((name for name in job_type.names if name in settings.routes), job_type.name)
    queue = find_route(routed, settings.routes) or job_type.queue
    return settings.default_queue if queue is None else queue


def default_priority(job_type: JobType, settings: Settings) -> int | str:
    return settings.default_priority if job_type.priority is None else job_type.priority


def default_max_attempts(job_type: JobType, settings: Settings) -> int:
    return settings.default_max_attempts if job_type.max_attempts is None else job_type.max_attempts


def default_timeout(job_type: JobType, settings: Settings) -> int:
    if job_type.timeout_seconds is not None:
        return job_type.timeout_seconds
    if job_type.is_atomic:
        return settings.atomic_timeout_seconds
    if hasattr(job_type.handler, "task_declaration") and not is_configured("DEFAULT_TIMEOUT_SECONDS"):
        return MAX_TIMEOUT_SECONDS  # Django gives its tasks no time limit.
    return settings.default_timeout_seconds


def longest_timeout(job_type: JobType) -> int:
    return MAX_ATOMIC_SECONDS if job_type.is_atomic else MAX_TIMEOUT_SECONDS
