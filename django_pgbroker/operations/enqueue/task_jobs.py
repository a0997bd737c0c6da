"""Give a job that an operator creates the identity of a Celery task."""

import json
from uuid import uuid4

from django_pgbroker.domain.celery_clones import copy_task
from django_pgbroker.domain.internal_headers import CELERY_HEADER
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.lazy import lazy_function
from django_pgbroker.runtime.encryption import decrypt_arguments
from django_pgbroker.runtime.payloads import encrypt_payload
from django_pgbroker.store.enqueue import write_json

_copy_body = lazy_function("django_pgbroker.contrib.celery.manual.copy_body")

_TAG_PREFIX = "celery:"


def is_task_job(job: NewJob) -> bool:
    return CELERY_HEADER in json.loads(job.headers or "{}")


def as_task(job: NewJob, task_id: str) -> NewJob:
    """Add the header, the tag and the correlation ID that a task gets when Celery sends it."""
    return job._replace(
        spec=job.spec._replace(correlation_id=task_id),
        headers=write_json({CELERY_HEADER: 2, **json.loads(job.headers or "{}")}),
        tags=(*(each for each in job.tags if not each.startswith(_TAG_PREFIX)), _TAG_PREFIX + task_id),
    )


def as_new_task(job: NewJob) -> NewJob:
    """Return a job whose message has a new task ID, and is in no chain, group or chord."""
    spec, task_id = job.spec, str(uuid4())
    arguments = copy_task(decrypt_arguments(json.loads(job.arguments), spec.tenant), task_id, _copy_body)
    return as_task(job._replace(arguments=encrypt_payload(spec.job_type, json.dumps(arguments), spec.tenant)), task_id)
