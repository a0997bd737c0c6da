"""The built-in job types that forward a job to its queue's database, if it was enqueued in another database."""

from collections.abc import Sequence
from datetime import datetime
from functools import cache, partial
from typing import Any

from django.db import InterfaceError, OperationalError

from django_pgbroker.conf import get_settings
from django_pgbroker.conf.declarations import MAX_ATTEMPTS, MAX_SNOOZES
from django_pgbroker.domain.directives import Discard, Snooze
from django_pgbroker.domain.errors import (
    DuplicateJob,
    IdempotencyKeyReused,
    JobNotFound,
    QueueFull,
    QuotaExceeded,
)
from django_pgbroker.domain.failures.breakers import CircuitBreaker
from django_pgbroker.domain.forwarding import forwarding_target, read_envelope, unwrap, with_result_id
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.names import FORWARD_PREFIX, OUTBOX_QUEUE
from django_pgbroker.operations.databases import committing
from django_pgbroker.operations.enqueue.pipeline import store_as_tenants
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.queries.job_history import read_enqueue_time
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.payloads import read_payload

_BATCH = 200
_MAX_SNOOZE_SECONDS = 60


def declare_forwarders() -> None:
    """Register a job type for each database, so that each has its own circuit breaker."""
    for name in filter(forwarding_target, registry.names()):
        registry.forget(name)
    settings = get_settings()
    for alias in settings.databases if settings.has_several_databases else ():
        registry.register(
            JobType(
                FORWARD_PREFIX + alias,
                partial(_forward, alias),
                queue=OUTBOX_QUEUE,
                chunk=_BATCH,
                arguments=dict,
                max_snoozes=MAX_SNOOZES,
                quarantine_after=MAX_ATTEMPTS,
                no_retry_on=(DuplicateJob, IdempotencyKeyReused),
                breaker=CircuitBreaker(open_for=5),
            )
        )


def _forward(target: str, chunk: Sequence[Any]) -> None:
    jobs = {}
    for item in sorted(chunk, key=lambda item: item.id):
        claim, enqueued_at = item.claim, cache(partial(_read_enqueue_time, item))
        try:
            envelope, arguments = read_envelope(claim.headers), read_payload(claim.arguments)
            if envelope.get("is_emptied"):
                raise Discard("The job was already forwarded, and its arguments were not kept. Enqueue a new one.")
            jobs[item] = with_result_id(unwrap(envelope, arguments, claim.tenant_name, target, enqueued_at), item.id)
        except Exception as error:
            item.fail(error)
    if jobs:
        with committing(target):
            _store(jobs)


def _read_enqueue_time(item: Any) -> datetime:
    time = read_enqueue_time(JobHandle(item.id, item.ctx._database))
    if time is None:
        raise JobNotFound(f"Job {item.id} no longer exists.")
    return time


def _store(jobs: dict[Any, NewJob]) -> None:
    """Store the jobs together. If any is rejected, store each on its own."""
    try:
        ids = store_as_tenants([*jobs.values()]).ids
    except Exception as error:
        if isinstance(error.__cause__, OperationalError | InterfaceError):
            raise
        for item, job in jobs.items():
            if len(jobs) > 1:
                _store({item: job})
            elif isinstance(error, QueueFull | QuotaExceeded):
                item.fail(Snooze(min(item.claim.snoozes + 1, _MAX_SNOOZE_SECONDS)))
            else:
                item.fail(error)
    else:
        for (item, job), job_id in zip(jobs.items(), ids, strict=True):
            item.complete({"job": job_id, "database": job.using})
