"""Divide the queues of ``pgbroker_worker`` among their databases. A worker process serves one database."""

from collections.abc import Sequence

from django.db.models import Max

from django_pgbroker.apps import default_worker_queues
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Job
from django_pgbroker.tenancy import all_tenants
from django_pgbroker.worker.options import QueueShare, WorkerOptions, parse_queues


def divide_queues(queues: str | None, database: str | None) -> dict[str, tuple[QueueShare, ...]]:
    """Return the queues to serve by alias. Giving both options ignores the map, for draining a queue that has moved."""
    settings = get_settings()
    shares = parse_queues(",".join(default_worker_queues()) if queues is None else queues)
    if database and queues is not None:
        return {database: shares}
    divided = {
        alias: tuple(share for share in shares if settings.database_of(share.name, alias) == alias)
        for alias in ([database] if database else settings.databases)
    }
    return {alias: own for alias, own in divided.items() if own}


def find_newest_waiting(workers: Sequence[WorkerOptions]) -> set[int]:
    """Return the ID of the newest job that waits for each worker."""
    with all_tenants():
        newest = {
            Job.objects.using(options.database)
            .filter(
                state__in=(JobState.PENDING, JobState.SCHEDULED),
                queue__name__in=[share.name for share in options.queues],
                job_type__name__in=options.job_type_names(),
            )
            .aggregate(newest=Max("id"))["newest"]
            for options in workers
        }
    return newest - {None}
