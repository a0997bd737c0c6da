"""Show a job's hidden arguments to an operator, and record that in the audit log."""

import json
from collections import Counter
from collections.abc import Iterable
from typing import Any

from django.views.decorators.debug import sensitive_variables

from django_pgbroker.domain.actions import REVEAL_JOB
from django_pgbroker.domain.credentials import Path, is_redacted, write_path
from django_pgbroker.domain.errors import ActionRefused
from django_pgbroker.domain.sensitive import list_sensitive
from django_pgbroker.operations.actions.permissions import require
from django_pgbroker.operations.actions.runner import performing
from django_pgbroker.operations.actors import ActorLike, read_actor
from django_pgbroker.operations.queries.job_detail import find_job, find_payload
from django_pgbroker.runtime.encryption import decrypt_arguments, find_sensitive
from django_pgbroker.runtime.hidden_arguments import find_hidden, find_task, hide_arguments
from django_pgbroker.runtime.payloads import read_payload


@sensitive_variables()
def reveal_job(
    job_id: int, *, actor: ActorLike, reason: str | None = None, source: str = "code", using: str | None = None
) -> dict[str, Any]:
    """Return the hidden arguments of a live or archived job as plain JSON, by paths such as ``smtp.password``."""
    requester = read_actor(actor, source, reason)
    with performing(REVEAL_JOB, requester, using, f"reveal the arguments of job {job_id}") as run:
        job = find_job(job_id, run.gateway.alias)
        if find_payload(job) is None:  # It has just finished.
            job = find_job(job_id, run.gateway.alias)
        require(requester, REVEAL_JOB, queue=job.queue.name, tenant=job.tenant.name)
        stored = json.loads(read_payload(json.dumps(getattr(find_payload(job), "arguments", {}))))
        declared = {*find_sensitive(job.job_type.name), *list_sensitive(stored)}
        stored = decrypt_arguments(stored, job.tenant.name)
        values = _by_label(find_hidden(stored, declared))
        if (shown := find_task(hide_arguments(stored))) and is_redacted(shown.get("body")):
            values.setdefault("body", find_task(stored)["body"])  # An encoded Celery task is hidden as a whole.
        if not values:
            raise ActionRefused(f"Job {job.pk} has no hidden arguments.")
        after = {"revealed": list(values)}
        run.audit({"jobs": [job.pk], "queues": [job.queue.name]}, after=after, tenant_id=job.tenant_id)
    return values


@sensitive_variables()
def _by_label(found: Iterable[tuple[Path, Any]]) -> dict[str, Any]:
    """Several steps of a Celery chain can have the same task and argument."""
    values: dict[str, Any] = {}
    counts: Counter[str] = Counter()
    for path, value in found:
        counts[label := write_path(path)] += 1
        values[label if counts[label] == 1 else f"{label} ({counts[label]})"] = value
    return dict(json.loads(json.dumps(values, default=str)))
