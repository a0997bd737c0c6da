"""Helpers that finish jobs and inspect edges, for the dependency and run group tests."""

from django_pgbroker import JobHandle, cancel_job
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Job, JobDependency, ParentEnding, RunGroupDelta
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.claim import claim_jobs
from django_pgbroker.store.workflows.dependents import send_release_dependents
from tests.store.jobs import result


def finish(handle: JobHandle, state: JobState = JobState.COMPLETED) -> None:
    """Finish a pending job the way a worker's poll cycle does."""
    if state is JobState.CANCELLED:
        cancel_job(handle.id, actor="test")
        return
    job = Job.objects.get(id=handle.id)
    gateway = open_gateway("default", "test worker")
    with gateway.transaction():
        Job.objects.filter(state=JobState.PENDING).exclude(id=handle.id).update(state=JobState.PARKED)
        [claim] = claim_jobs(
            gateway, queue_id=job.queue_id, batch=1, job_type_ids=[job.job_type_id], lease_seconds=60, worker_id=1
        )
        Job.objects.filter(state=JobState.PARKED).update(state=JobState.PENDING)
        assert claim.id == handle.id
        outcome = Outcome.COMPLETED if state is JobState.COMPLETED else Outcome.FAILED
        assert not any(acknowledge_jobs(gateway, [result(claim, outcome, state)]))
        if state is JobState.COMPLETED:
            send_release_dependents(gateway, [claim.id]).fetchall()
    gateway.connection.close()


def edges_of(handle: JobHandle) -> list[JobDependency]:
    return list(JobDependency.objects.filter(job_id=handle.id).order_by("id"))


def unmet_of(handle: JobHandle) -> int:
    return Job.objects.get(id=handle.id).unmet


def finished_parents() -> list[tuple[int | None, int | None]]:
    """Return the finished parents whose dependents haven't been updated yet."""
    return list(ParentEnding.objects.order_by("id").values_list("job_id", "run_group_id"))


def new_members(group_id: int) -> int:
    return sum(RunGroupDelta.objects.filter(run_group_id=group_id).values_list("members", flat=True))
