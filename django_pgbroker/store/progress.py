"""Store the progress of running jobs."""

from collections.abc import Sequence
from operator import itemgetter
from typing import Any

import psycopg

from django_pgbroker.domain.progress import ProgressReport
from django_pgbroker.store.arrays import array_of_integers, array_of_numbers, array_of_texts
from django_pgbroker.store.encoding import storable_text
from django_pgbroker.store.gateway import Gateway


def send_record_progress(gateway: Gateway, reports: Sequence[ProgressReport]) -> psycopg.Cursor[Any]:
    """Store the latest progress of claimed jobs. Pass at least one report, and at most one per job.

    Read the result with ``read_ack_report()``. Reports for ``busy`` jobs can be retried. Those for ``stale`` jobs were
    ignored.
    """
    ids, tokens, told = zip(*sorted(reports, key=itemgetter(0)), strict=True)
    stages = [progress and progress.stage and storable_text(gateway.connection, progress.stage) for progress in told]
    return gateway.send(
        "record_progress",
        {
            "ids": array_of_integers(ids),
            "tokens": array_of_integers(tokens),
            "dones": array_of_numbers(progress and progress.done for progress in told),
            "totals": array_of_numbers(progress and progress.total for progress in told),
            "stages": array_of_texts(stages),
        },
    )
