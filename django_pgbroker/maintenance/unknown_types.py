"""Park jobs of unknown types."""

from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.registry import registry
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.unknown_types import Moved, park_unknown_jobs, wake_known_jobs


class UnknownTypes(OnDemandTask):
    """Park jobs of unknown types, and unpark them when a worker has their type.

    Claims skip these jobs anyway, but many of them at the head of a queue would make every claim slow.
    """

    name = "unknown_types"
    interval_seconds = 15

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        woken = wake_known_jobs(gateway, batch)
        parked = park_unknown_jobs(gateway, batch, registry.names())
        woken_count = sum(queue.jobs for queue in woken)
        parked_count = sum(job_type.jobs for job_type in parked)
        return TickResult(
            woken_count + parked_count,
            has_more=max(woken_count, parked_count) >= batch,
            woken_queues=frozenset(queue.name for queue in woken),
            reports=tuple(_report(job_type) for job_type in parked),
        )


def _report(parked: Moved) -> partial[None]:
    return partial(
        telemetry.warning,
        "job_type.unknown",
        "No running worker has this job type. Its jobs are parked until you start a worker that does.",
        job_type=parked.name,
        jobs=parked.jobs,
    )
