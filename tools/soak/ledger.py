"""Account for every job, in two bytes each, by reading each history partition once before it is dropped."""

from collections import Counter
from collections.abc import Sequence
from typing import Any

from psycopg.sql import SQL, Identifier

from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.partitions import Partition, list_partitions
from tools.soak.jobs import always_fails

_JOBS = SQL("select state, array_agg((arguments -> 'serial')::bigint) from pgbroker.{} group by 1")
_EXECUTIONS = SQL("select outcome, array_agg(job_id) from pgbroker.{} group by 1")
_LIVE_JOBS = """
select state, array_agg((arguments -> 'serial')::bigint)
from pgbroker.job join pgbroker.job_payload on job_id = id group by 1
"""


class _Seen:
    """A compact set of small integers that remembers which were added more than once."""

    def __init__(self) -> None:
        self.flags = bytearray()
        self.repeated: set[int] = set()

    def add(self, numbers: Sequence[int]) -> None:
        self.flags.extend(bytes(max(max(numbers) + 1 - len(self.flags), 0)))
        for number in numbers:
            if self.flags[number]:
                self.repeated.add(number)
            self.flags[number] = 1


class Ledger:
    """Every serial number must be in exactly one table, and no job can have two completed executions."""

    def __init__(self) -> None:
        self._serials = _Seen()
        self._completed_ids = _Seen()
        self._states: Counter[JobState] = Counter()
        self._outcomes: Counter[Outcome] = Counter()
        self._wrong_state = 0
        self._has_rows: dict[str, bool] = {}

    def add_jobs(self, state: int, serials: Sequence[int]) -> None:
        self._serials.add(serials)
        self._states[JobState(state)] += len(serials)
        if JobState(state).is_finished:
            failing = sum(map(always_fails, serials))
            expected = {JobState.DEAD: failing, JobState.COMPLETED: len(serials) - failing}
            self._wrong_state += len(serials) - expected.get(JobState(state), 0)

    def add_executions(self, outcome: int, job_ids: Sequence[int]) -> None:
        self._outcomes[Outcome(outcome)] += len(job_ids)
        if outcome == Outcome.COMPLETED:
            self._completed_ids.add(job_ids)

    def read_partition(self, gateway: Gateway, partition: Partition) -> None:
        """Count a partition that receives no more rows, unless it has been counted."""
        if partition.name in self._has_rows:
            return
        query, add = (_EXECUTIONS, self.add_executions) if partition.parent == "execution" else (_JOBS, self.add_jobs)
        groups = gateway.connection.execute(query.format(Identifier(partition.name)), binary=True).fetchall()
        for group in groups:
            add(*group)
        self._has_rows[partition.name] = bool(groups)

    def read_remainder(self, gateway: Gateway) -> None:
        """Count everything else. Call it once, after all processes have stopped."""
        for partition in list_partitions(gateway):
            self.read_partition(gateway, partition)
        for query in (_JOBS.format(Identifier("archived_job_dead")), _LIVE_JOBS):
            for group in gateway.connection.execute(query):
                self.add_jobs(*group)

    def count_dropped(self, gateway: Gateway) -> int:
        """Return the number of partitions that had rows and no longer exist."""
        existing = {each.name for each in list_partitions(gateway)}
        return sum(has_rows for name, has_rows in self._has_rows.items() if name not in existing)

    def balance(self, enqueued: int) -> dict[str, Any]:
        return {
            "enqueued": enqueued,
            "completed": self._states[JobState.COMPLETED],
            "dead_letters": self._states[JobState.DEAD],
            "lost": enqueued - self._serials.flags.count(1, 0, enqueued),
            "doubled": max(len(self._serials.repeated), len(self._completed_ids.repeated)),
            "unfinished": sum(count for state, count in self._states.items() if not state.is_finished),
            "wrong_final_state": self._wrong_state,
            "failed_attempts": self._outcomes[Outcome.FAILED] + self._outcomes[Outcome.TIMED_OUT],
            "lost_attempts": self._outcomes[Outcome.LOST],
            "interrupted_attempts": self._outcomes[Outcome.INTERRUPTED],
        }
