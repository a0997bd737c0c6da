"""A killed worker's slots are freed, and one tenant's backlog doesn't block the others."""

import pytest

from django_pgbroker import JobState
from django_pgbroker.domain.states import Outcome
from django_pgbroker.models import Execution
from tests.maintenance.waiting import wait_until
from tests.worker_processes import jobs
from tests.worker_processes.limited.fixtures import limited, start_limited
from tests.worker_processes.processes import SHORT_LEASE

__all__ = ["limited", "start_limited"]

pytestmark = pytest.mark.slow


def are_completed(handles):
    return {handle.status() for handle in handles} == {JobState.COMPLETED}


def test_the_job_of_a_killed_worker_runs_again_and_the_next_one_follows(limited, start_limited, tracker):
    settings = {"QUEUES": {"default": {}, "narrow": {"concurrency": 1}}, "TENANTS": {"acme": {"concurrency": 1}}}
    victim = start_limited("--queues", "default,narrow", **settings, **SHORT_LEASE).wait_until_ready()
    kinds = (
        jobs.gated.using(queue="narrow"),
        limited.one_of_type,
        jobs.gated.using(tenant="acme"),
        limited.one_per_key,
    )
    pairs = [[tracker.enqueue(kind, gate="open") for _ in range(2)] for kind in kinds]
    wait_until(lambda: all(tracker.count("begun", first.id) for first, _ in pairs), "the first of each pair runs")

    victim.kill()
    tracker.open("open")
    start_limited("--queues", "default,narrow", **settings)

    wait_until(lambda: all(map(are_completed, pairs)), "all have completed", seconds=60)
    for first, second in pairs:
        lost, again = Execution.objects.filter(job_id=first.id).order_by("lease_token")
        [following] = Execution.objects.filter(job_id=second.id)
        assert (lost.outcome, again.outcome, following.attempt) == (Outcome.LOST, Outcome.COMPLETED, 1)
        earlier, later = sorted([again, following], key=lambda run: run.lease_token)
        assert lost.finished_at <= earlier.leased_at
        assert earlier.finished_at <= later.leased_at


def test_a_lone_tenant_uses_every_slot_and_a_small_one_overtakes_its_backlog(start_limited, tracker):
    for worker in [start_limited("--concurrency", "2", QUEUES={"default": {"fair": True}}) for _ in range(4)]:
        worker.wait_until_ready()
    jobs.gated.using(tenant="large").enqueue_many([{"gate": "open"}] * 20_000)
    wait_until(lambda: tracker.count("begun") == 8, "the large tenant has every slot")

    small = [tracker.enqueue(jobs.quick.using(tenant="small")) for _ in range(10)]
    tracker.open("open")

    wait_until(lambda: are_completed(small), "the small tenant's jobs have completed")
    last = Execution.objects.filter(job_id__in=tracker.job_ids).latest("lease_token")
    assert Execution.objects.filter(lease_token__lt=last.lease_token).count() < 2_000
