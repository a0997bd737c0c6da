"""Store the outcomes of tasks that ran from another broker."""

import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple
from uuid import UUID, uuid4

from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.store.acknowledge import acknowledge_jobs
from django_pgbroker.store.arrays import array_of_integers, array_of_numbers
from django_pgbroker.store.enqueue import insert_jobs, write_json
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.tags import insert_tags

#: The names of a queue and of a job type.
type TaskNames = tuple[str, str]


class FinishedTask(NamedTuple):
    """A task that gets a row. ``result`` has no job ID or token yet, and ``started_at`` is a monotonic time."""

    job: NewJob
    result: AttemptResult
    attempt: int
    wait_microseconds: int
    started_at: float

    @property
    def characters(self) -> int:
        error = self.result.error
        return len(self.job.arguments) + len((error.traceback if error else self.result.result) or "")


class Counts:
    """The outcomes that get no row, summed for each pair of histogram buckets."""

    def __init__(self) -> None:
        self.sums: dict[tuple[TaskNames, int, int, int, int], list[int]] = {}
        self.dropped: Counter[TaskNames] = Counter()

    def add(self, names: TaskNames, outcome: int, state: int, waited: int, ran: int) -> None:
        """The durations are in microseconds."""
        key = (names, outcome, state, (waited // 1000).bit_length(), (ran // 1000).bit_length())
        sums = self.sums.setdefault(key, [0, 0, 0])
        sums[0] += 1
        sums[1] += waited
        sums[2] += ran

    @property
    def names(self) -> set[TaskNames]:
        return {key[0] for key in self.sums} | self.dropped.keys()


@dataclass(frozen=True)
class Batch:
    counts: Counts
    rows: Sequence[FinishedTask]
    id: UUID = field(default_factory=uuid4)

    @property
    def records(self) -> int:
        return len(self.rows) + sum(jobs for jobs, _, _ in self.counts.sums.values())


def record_batch(gateway: Gateway, batch: Batch, writer: UUID, worker_id: int | None) -> None:
    """Store a batch, unless it is the last one that this writer stored. Its names must exist."""
    with gateway.transaction():
        if not gateway.execute("mark_recorded_batch", {"writer": str(writer), "batch": str(batch.id)}):
            return
        if batch.rows:
            _store_rows(gateway, batch.rows, worker_id)
        if batch.counts.names:
            # No worker has a negative ID, so the writer shares its rows with nobody.
            gateway.execute("count_recorded_tasks", {"counts": _write(batch.counts), "shard": -(writer.int >> 66)})


def _store_rows(gateway: Gateway, rows: Sequence[FinishedTask], worker_id: int | None) -> None:
    """Insert, lease and acknowledge the jobs, so that their history is the same as that of any other job."""
    jobs, now = [row.job for row in rows], time.monotonic()
    ids = insert_jobs(gateway, jobs)
    insert_tags(gateway, dict(zip(ids, jobs, strict=True)))
    params = {
        "ids": array_of_integers(ids),
        "attempts": array_of_integers([row.attempt for row in rows]),
        "ages": array_of_numbers([now - row.started_at for row in rows]),
        "waits": array_of_numbers([row.wait_microseconds / 1e6 for row in rows]),
        "worker_id": worker_id,
    }
    tokens: dict[int, int] = dict(gateway.fetch("lease_recorded_jobs", params))
    results = [row.result._replace(job_id=each, lease_token=tokens[each]) for each, row in zip(ids, rows, strict=True)]
    acknowledge_jobs(gateway, results)


def _write(counts: Counts) -> str:
    columns = ("queue", "job_type", "outcome", "state", "jobs", "total_wait", "total_run")
    rows = [dict(zip(columns, (*key[0], *key[1:3], *sums), strict=True)) for key, sums in counts.sums.items()]
    rows += [{"queue": queue, "job_type": name, "dropped": count} for (queue, name), count in counts.dropped.items()]
    return write_json(rows)
