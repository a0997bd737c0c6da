"""Follow a forwarding job to the real job that it creates in another database."""

import json
from dataclasses import dataclass
from functools import cached_property

from django_pgbroker.domain.errors import JobNotFound
from django_pgbroker.domain.forwarding import delivery_key, forwarding_target, read_envelope, unwrap
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.runtime.payloads import read_payload
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_queries import FoundJob, JobHistory, find_job, find_job_history, find_job_summaries
from django_pgbroker.store.limits.deduplication import find_holders


@dataclass(frozen=True)
class ForwardingJob:
    """A stored job that forwards to the database ``target``."""

    gateway: CallerGateway
    id: int
    found: FoundJob
    target: str

    @cached_property
    def history(self) -> JobHistory:
        history = find_job_history(self.gateway, self.id)
        if history is None:
            raise JobNotFound(f"Job {self.id} has been deleted by retention.")
        return history

    @cached_property
    def _tenant(self) -> str:
        return find_job_summaries(self.gateway, [self.id])[0].tenant

    def find_real_id(self) -> int | None:
        """Return the ID of the real job, or ``None`` if it hasn't been created."""
        if job_id := (json.loads(self.found.result or "null") or {}).get("job"):
            return int(job_id)
        is_completed = self.found.state is JobState.COMPLETED
        # An attempt can create the job and then fail to record it.
        if (is_completed or self.history.runs) and (envelope := read_envelope(self.history.headers)):
            key = delivery_key(envelope, self._tenant).id
            if holder := find_holders(open_caller_gateway(self.target), [key]).get(key):
                return holder.job_id
        if is_completed:
            raise JobNotFound(
                f"Job {self.id} was forwarded to database {self.target!r}, but its new ID has been erased or deleted "
                "by retention."
            )
        return None

    def describe_real_job(self) -> JobHistory:
        """Return the history of a real job that hasn't been created. It is pending until forwarding finishes."""
        envelope, state = read_envelope(self.history.headers), self.found.state
        return self.history._replace(
            state=state if state.is_finished else JobState.PENDING,
            runs=self.history.runs if state is JobState.DEAD else [],
            **{name: envelope[name] for name in ("job_type", "version", "headers") if name in envelope},
        )

    def unwrap(self) -> NewJob:
        history = self.history
        envelope, arguments = read_envelope(history.headers), read_payload(history.arguments)
        return unwrap(envelope, arguments, self._tenant, self.target, lambda: history.created_at)


def find_forwarding_job(gateway: CallerGateway, job_id: int, found: FoundJob | None = None) -> ForwardingJob | None:
    """Return the job if it is a forwarding job. Pass ``found`` if you have already read it."""
    found = found or find_job(gateway, job_id, with_large_result=False)
    target = forwarding_target(found.job_type) if found else None
    return ForwardingJob(gateway, job_id, found, target) if found and target else None


def find_real_history(gateway: CallerGateway, job_id: int) -> JobHistory | None:
    """Return a job's history. For a forwarding job, return that of the real job under the same ID."""
    history = find_job_history(gateway, job_id)
    if not (history and forwarding_target(history.job_type) and (forwarding := find_forwarding_job(gateway, job_id))):
        return history
    if (real_id := forwarding.find_real_id()) is None:
        return forwarding.describe_real_job()
    real = find_real_history(open_caller_gateway(forwarding.target), real_id)
    return real._replace(id=job_id, created_at=history.created_at) if real else None


def find_real_type(gateway: CallerGateway, job_id: int, job_type: str) -> str:
    """Return ``job_type``, or for a forwarding job, the type of the job that it creates."""
    history = find_job_history(gateway, job_id) if forwarding_target(job_type) else None
    return str(read_envelope(history.headers).get("job_type", job_type)) if history else job_type
