"""The checks that a worker runs in the background after it starts."""

from collections.abc import Collection
from contextlib import suppress

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.names import OWN_JOB_TYPES
from django_pgbroker.domain.options import NO_OPTIONS
from django_pgbroker.models import Queue
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.overview import list_workers, name_served
from django_pgbroker.operations.pipeline.prepare import decide
from django_pgbroker.registry import registry
from django_pgbroker.store.workers import find_left_types

#: Each queue that is searched for pending jobs takes one query.
_MAX_SEARCHED = 100


def find_unserved_queues(database: str, own_queues: Collection[str]) -> list[str]:
    """Return the unpaused queues without a live worker that have pending jobs or are a job type's default queue."""
    queues = Queue.objects.using(database)
    paused = queues.filter(paused_at__isnull=False).values_list("name", flat=True)
    ignored = {*own_queues, *paused, *name_served(list_workers(database))}
    routed = _find_default_queues(database) if database in get_settings().databases else set()
    # The sampled counts are out of date if no worker was running, so query the jobs.
    others = queues.exclude(name__in=ignored | routed).order_by("-pk").values_list("pk", "name")[:_MAX_SEARCHED]
    gateway = open_caller_gateway(database)
    waiting = {name for queue_id, name in others if find_left_types(gateway, queue_id)}
    return sorted((routed - ignored) | waiting)


def _find_default_queues(database: str) -> set[str]:
    found = set()
    for job_type in registry.all():
        if job_type.name not in OWN_JOB_TYPES:
            with suppress(PgbrokerError):  # Enqueueing reports an invalid default.
                found.add(decide(job_type, NO_OPTIONS, get_settings()).queue)
    return {queue for queue in found if get_settings().database_of(queue, database) == database}
