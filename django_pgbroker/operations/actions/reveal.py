"""Show a job's sensitive arguments to an operator, and record that in the audit log."""

import json
from typing import Any

from django.views.decorators.debug import sensitive_variables

from django_pgbroker.domain.actions import REVEAL_JOB
from django_pgbroker.domain.errors import ActionRefused
from django_pgbroker.domain.sensitive import StoredArguments, list_sensitive
from django_pgbroker.operations.actions.permissions import require
from django_pgbroker.operations.actions.runner import performing
from django_pgbroker.operations.actors import ActorLike, read_actor
from django_pgbroker.operations.queries.job_detail import find_job, find_payload
from django_pgbroker.runtime.encryption import decrypt_arguments, find_sensitive
from django_pgbroker.runtime.payloads import read_payload


@sensitive_variables()
def reveal_job(
    job_id: int, *, actor: ActorLike, reason: str | None = None, source: str = "code", using: str | None = None
) -> dict[str, Any]:
    """Return the sensitive arguments of a live or archived job as plain JSON."""
    requester = read_actor(actor, source, reason)
    with performing(REVEAL_JOB, requester, using, f"reveal the arguments of job {job_id}") as run:
        job = find_job(job_id, run.gateway.alias)
        if find_payload(job) is None:  # It has just finished.
            job = find_job(job_id, run.gateway.alias)
        require(requester, REVEAL_JOB, queue=job.queue.name, tenant=job.tenant.name)
        stored = json.loads(read_payload(json.dumps(getattr(find_payload(job), "arguments", {}))))
        if not (names := list_sensitive(stored, find_sensitive(job.job_type.name))):
            raise ActionRefused(f"Job {job.pk} has no sensitive arguments.")
        values = StoredArguments.split(decrypt_arguments(stored, job.tenant.name)).values
        run.audit({"jobs": [job.pk], "queues": [job.queue.name]}, after={"revealed": names}, tenant_id=job.tenant_id)
    return {name: values[name] for name in names}
