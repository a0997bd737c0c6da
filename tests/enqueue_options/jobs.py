"""Move jobs through their states as a worker does, and read them."""

from django_pgbroker import JobState
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import Job, JobPayload
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.claim import claim_jobs
from tests.store.jobs import result


def claim(gateway, job, batch=1):
    """Claim the next jobs of the same queue and type as ``job``."""
    return claim_jobs(
        gateway, queue_id=job.queue_id, batch=batch, job_type_ids=[job.job_type_id], lease_seconds=60, worker_id=1
    )


def move_to(gateway, handle, state):
    """Bring the next job in its queue into one of the states in ``STATES``."""
    job = Job.objects.filter(id=handle.id)
    if state == "cancelled":
        handle.cancel(actor="test")
    elif state == "expired":
        job.update(expires_at="2000-01-01T00:00Z")
        gateway.fetch("expire_jobs", {"batch": 10})
    elif state == "parked":
        job.update(state=JobState.PARKED)
    elif state != "waiting":
        job.update(state=JobState.PENDING)
        [claimed] = claim(gateway, job.get())
        assert claimed.id == handle.id
        if state != "running":
            assert not any(acknowledge_jobs(gateway, [result(claimed, *_OUTCOMES[state])]))


_OUTCOMES = {
    "retrying": (Outcome.FAILED, JobState.SCHEDULED),
    "snoozed": (Outcome.SNOOZED, JobState.SCHEDULED),
    "interrupted": (Outcome.INTERRUPTED, JobState.PENDING),
    "completed": (Outcome.COMPLETED, JobState.COMPLETED),
    "dead": (Outcome.FAILED, JobState.DEAD),
}
UNSTARTED = ("waiting", "parked")
STARTED = ("running", "retrying", "snoozed", "interrupted")
FINISHED = ("completed", "dead", "cancelled", "expired")
STATES = (*UNSTARTED, *STARTED, *FINISHED)


def arguments_of(handle):
    return JobPayload.objects.get(pk=handle.id).arguments
