"""Wrap a job in a forwarding job, which creates it in another database, and unwrap it there.

A forwarding job has the real job's arguments, tags and tenant, so encryption, erasure and search treat both alike.
Everything else is in one header, whose format later releases must be able to read.
"""

import json
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any
from uuid import uuid4

from django_pgbroker.domain.internal_headers import FORWARD_HEADER, SEQUENCE_HEADER, TASK_HEADER
from django_pgbroker.domain.job_spec import JobSpec, NewJob
from django_pgbroker.domain.limits.deduplication import JobKey, KeyRule, make_idempotency_key
from django_pgbroker.domain.names import FORWARD_PREFIX, OUTBOX_QUEUE
from django_pgbroker.domain.validation import TimeSpec

#: With the default backoff, these attempts take more than a day.
_MAX_ATTEMPTS = 1000
_TIMEOUT_SECONDS = 60

#: How long the other database recognizes a repeated delivery.
_KEY_SECONDS = 30 * 86_400

#: Every field of ``JobSpec`` is forwarded, except the tenant, which the forwarding job has, and those set on insert.
_OPTIONS = [name for name in JobSpec._fields if name not in ("tenant", "run_group_id", "unmet")]
_TIME_OPTIONS = [name for name in _OPTIONS if isinstance(JobSpec._field_defaults.get(name), TimeSpec)]


def forwarding_target(job_type: str) -> str | None:
    """Return the alias that a job type forwards to, or ``None`` for any other job type."""
    return job_type.removeprefix(FORWARD_PREFIX) if job_type.startswith(FORWARD_PREFIX) else None


def order_key(job: NewJob) -> str | None:
    """Return a key for the jobs that must arrive in order: those of a sequence, and those that replace arguments."""
    sequence: str | None = json.loads(job.headers).get(SEQUENCE_HEADER) if job.headers else None
    if sequence is not None:
        return sequence
    return next((key.id for key in job.keys if key.rule.on_conflict == "replace"), None)


def wrap(job: NewJob, target: str) -> NewJob:
    spec, job_type = job.spec, FORWARD_PREFIX + target
    headers: dict[str, Any] = {
        FORWARD_HEADER: {
            "id": uuid4().hex,
            **{name: getattr(spec, name) for name in _OPTIONS},
            "headers": job.headers,
            "keys": [key[:3] for key in job.keys],
            "former_keys": {key.id: key.former for key in job.keys if key.former},
            "tags": job.tags,
            "ignores_quotas": job.ignores_quotas,
            "parent_id": job.parent_id,
            "has_default_creator": job.has_default_creator,
        }
    }
    if (order := order_key(job)) is not None:
        headers[SEQUENCE_HEADER] = f"{job_type}:{order}"
    return job._replace(
        spec=JobSpec(
            OUTBOX_QUEUE, job_type, spec.tenant, 1, spec.priority, _MAX_ATTEMPTS, _TIMEOUT_SECONDS,
            correlation_id=spec.correlation_id, created_by=spec.created_by,
        ),
        headers=json.dumps(headers, default=datetime.isoformat),
        # An idempotency key also applies here, so that the caller learns about a duplicate.
        keys=tuple(key for key in job.keys if key.request is not None),
    )  # fmt: skip


def read_envelope(headers: str | None) -> dict[str, Any]:
    """Return the real job's options. The dict is empty if the headers were erased."""
    return dict(json.loads(headers or "{}").get(FORWARD_HEADER, {}))


def delivery_key(envelope: dict[str, Any], tenant: str) -> JobKey:
    """Return the idempotency key that makes the other database create the job only once."""
    return make_idempotency_key(FORWARD_PREFIX + envelope["id"], tenant, _KEY_SECONDS, ())


def unwrap(
    envelope: dict[str, Any], arguments: str, tenant: str, target: str, enqueued_at: Callable[[], datetime]
) -> NewJob:
    """Return the real job. Its delay, expiry and deadline count from ``enqueued_at()``."""

    def read_time(seconds: float | None, at: str | None) -> TimeSpec:
        times = [] if at is None else [datetime.fromisoformat(at)]
        if seconds is not None:
            times.append(enqueued_at() + timedelta(seconds=seconds))
        return TimeSpec(at=max(times, default=None))

    given = JobSpec._field_defaults | envelope  # An older release doesn't write the options that were added since.
    options = {name: given[name] for name in _OPTIONS} | {name: read_time(*given[name]) for name in _TIME_OPTIONS}
    former = envelope.get("former_keys", {})
    keys = (JobKey(key, KeyRule(*rule), request, tuple(former.get(key, ()))) for key, rule, request in envelope["keys"])
    return NewJob(
        JobSpec(tenant=tenant, **options),
        arguments,
        envelope["headers"],
        target,
        keys=(delivery_key(envelope, tenant), *keys),
        ignores_quotas=envelope["ignores_quotas"],
        tags=tuple(envelope["tags"]),
        parent_id=envelope.get("parent_id"),
        has_default_creator=envelope.get("has_default_creator", False),
    )


def with_result_id(job: NewJob, forwarding_id: int) -> NewJob:
    """If the job is a task, record the ID that its caller received."""
    headers = json.loads(job.headers or "{}")
    if TASK_HEADER not in headers:
        return job
    headers[TASK_HEADER]["result_id"] = str(forwarding_id)
    return job._replace(headers=json.dumps(headers))
