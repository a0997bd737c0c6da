"""Read the counters that the metrics export."""

from collections import Counter
from contextlib import closing

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.models import Queue
from django_pgbroker.runtime.db.connections import open_gateway
from django_pgbroker.store.metrics import read_totals


def totals(alias="default"):
    """Return the attempts of the queues "fast*" by outcome, their tasks by new state, and the dropped records."""
    gateway, found = open_gateway(alias, "test"), Counter()
    with closing(gateway.connection):
        rows = read_totals(gateway)
    queues = set(Queue.objects.using(alias).filter(name__startswith="fast").values_list("id", flat=True))
    for queue_id, _, measure, bucket, jobs, _ in rows:
        if queue_id in queues and measure in ("outcome", "state", "dropped"):
            labels = {"outcome": Outcome, "state": JobState}.get(measure)
            found[labels(bucket).label if labels else measure] += jobs
    return found
