"""Read the metrics about jobs from ``READ_DATABASE``."""

import math
import time
from collections.abc import Callable
from contextlib import closing

import psycopg

from django_pgbroker.metrics.collectors import collect_all_job_metrics
from django_pgbroker.metrics.samples import Samples
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.replicas import StaleReplica, log_skipped_replica, wait_for_replica

#: How long a scrape waits for the replica to catch up. Ages can be too high by about this much.
WAIT_SECONDS = 1.0
#: A replica that failed is left alone for this long, so that an outage doesn't delay every scrape.
RETRY_SECONDS = 60

_failed_at: dict[str, float] = {}


def read_job_metrics(primary: Gateway, alias: str, connect: Callable[[str], Gateway]) -> Samples | None:
    """Return the samples from the replica ``alias``, or ``None`` if they must be read from the primary."""
    if time.monotonic() < _failed_at.get(alias, -math.inf) + RETRY_SECONDS:
        return None
    samples = Samples()
    try:
        replica = connect(alias)
        with closing(replica.connection):
            wait_for_replica(primary, replica, WAIT_SECONDS)
            collect_all_job_metrics(samples, replica)
    except (psycopg.Error, StaleReplica) as error:
        _failed_at[alias] = time.monotonic()
        log_skipped_replica(alias, error)
        return None
    return samples
