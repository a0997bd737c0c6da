"""Enqueue a job manually from the admin or a command, with a permission check and an audit entry."""

from collections.abc import Mapping
from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.actions import ENQUEUE_JOB
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.names import is_built_in
from django_pgbroker.domain.options import OPTION_NAMES, JobOptions, describe_unknown
from django_pgbroker.lazy import lazy_function
from django_pgbroker.operations.actions.permissions import require
from django_pgbroker.operations.actions.runner import ActionRun
from django_pgbroker.operations.actors import ActorLike, read_actor
from django_pgbroker.operations.databases import alias_for_queue, open_caller_gateway
from django_pgbroker.operations.enqueue.api import enqueue_jobs, require_dict
from django_pgbroker.operations.enqueue.entered_arguments import read_entered
from django_pgbroker.operations.enqueue.prepare import prepare_job, resolve_options
from django_pgbroker.operations.enqueue.task_jobs import as_task
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.registry import JobType, registry
from django_pgbroker.store.errors import wrapping_database_errors

_make_key = lazy_function("django_pgbroker.contrib.celery.names.make_key")

#: The options that an operator can set. ``created_by`` is always the actor.
MANUAL_OPTIONS = tuple(name for name in OPTION_NAMES if name not in ("created_by", "using"))


def enqueue_manually(
    job_type: str,
    arguments: Mapping[str, Any],
    *,
    actor: ActorLike,
    reason: str | None = None,
    source: str = "code",
    using: str | None = None,
    **options: Any,
) -> JobHandle:
    """Enqueue a job on behalf of ``actor``, and write the audit entry in the same transaction.

    ``arguments`` can be values or their stored form. Options and exceptions are otherwise those of ``enqueue()``.

    Raises:
        NotPermitted: The user may not enqueue jobs manually, or not in this queue or for this tenant.
        InvalidOption: An option is unknown or invalid, or the job type is internal.
    """
    requester = read_actor(actor, source, reason)
    for name in options:
        if name not in MANUAL_OPTIONS:
            raise InvalidOption(describe_unknown(name, MANUAL_OPTIONS))
    require_dict(arguments)
    settings = get_settings()
    # Check the permission before an error can reveal which job types exist.
    require(requester, ENQUEUE_JOB)
    declared = registry.get(job_type)
    if not can_enqueue_manually(declared):
        raise InvalidOption(f"Job type {declared.name!r} is internal and cannot be enqueued manually.")
    job_options = JobOptions(**options, created_by=requester.name)
    spec = resolve_options(declared, job_options, settings)
    require(requester, ENQUEUE_JOB, queue=spec.queue, tenant=spec.tenant)
    bound = read_entered(declared, arguments)
    gateway = open_caller_gateway(alias_for_queue(spec.queue, using))
    with wrapping_database_errors(f"enqueue a job of type {spec.job_type!r}"), gateway.all_or_nothing():
        job = prepare_job(declared, bound, job_options, gateway.alias)._replace(is_audited=True)
        [handle] = enqueue_jobs([as_task(job, _make_key(bound["task_id"])) if declared.is_celery_task else job])
        ActionRun(ENQUEUE_JOB, requester, gateway).audit(
            {"jobs": [handle.id], "queues": [spec.queue]},
            tenant=spec.tenant,
            after={
                "job_type": spec.job_type,
                "queue": spec.queue,
                "tenant": spec.tenant,
                "priority": spec.priority,
                **({"is_duplicate": True} if handle.is_duplicate else {}),
            },
        )
    return handle


def can_enqueue_manually(job_type: JobType) -> bool:
    """Return ``False`` for built-in job types, because their arguments name an actor that is trusted."""
    return not is_built_in(job_type.name)
