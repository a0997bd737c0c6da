"""Find tasks that have run for a long time, and have no time limit that would stop them."""

from django_pgbroker.conf import MAX_TIMEOUT_SECONDS
from django_pgbroker.domain.alerts.rules import LONG_AFTER
from django_pgbroker.registry import registry
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.problems import LongJob, find_long_jobs


def list_long_tasks(gateway: Gateway | CallerGateway) -> list[LongJob]:
    """Return them by ID. A task without a time limit is stored with the longest timeout."""
    jobs = find_long_jobs(gateway, MAX_TIMEOUT_SECONDS, LONG_AFTER)
    return [each for each in jobs if not _has_own_limit(each.job_type)]


def _has_own_limit(name: str) -> bool:
    job_type = registry.find(name)
    if job_type is None or job_type.timeout_seconds is None:
        return False
    return not job_type.is_celery_task or job_type.timeout_seconds < MAX_TIMEOUT_SECONDS
