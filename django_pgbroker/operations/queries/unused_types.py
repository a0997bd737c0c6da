"""Find those of Celery's own job types that have no jobs. Every worker registers all of them."""

from collections.abc import Mapping

from django_pgbroker.conf import current_database
from django_pgbroker.domain.names import CELERY_INTERNAL_TASKS
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.models.managers import of_type
from django_pgbroker.operations.queries.job_list import has_type_index

#: Live jobs have no index by type, so only this many of the oldest and of the newest are read.
_LIVE_ROWS = 5_000


def find_unused_types(names: Mapping[int, str]) -> set[int]:
    """Return the IDs of the unused ones among job types, which are given by ID."""
    unused = {pk for pk, name in names.items() if name in CELERY_INTERNAL_TASKS}
    if not (unused and has_type_index(current_database())):
        return set()
    live = [Job.objects.order_by(order).values_list("job_type_id")[:_LIVE_ROWS] for order in ("pk", "-pk")]
    archived = [
        of_type(ArchivedJob.objects.all(), pk).order_by("-job_type_id", "-pk").values_list("job_type_id")[:1]
        for pk in unused
    ]
    return unused - {pk for (pk,) in live[0].union(live[1], *archived)}
