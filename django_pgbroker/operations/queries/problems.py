"""Read the new dead letters and the queues without a worker, for ``pgbroker_status`` and the doctor."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.text import make_printable
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.problems import MAX_DEAD_LETTERS, MAX_DUE_JOBS, count_new_dead_letters, find_unserved_queues


@dataclass(frozen=True, slots=True)
class UnservedQueueSummary:
    name: str
    waiting: int
    wait_seconds: float
    job_types: Sequence[str]


@dataclass(frozen=True, slots=True)
class NewDeadLetterSummary:
    fingerprint: str | None
    error_class: str | None
    job_type: str
    count: int


def list_unserved_queues(database: str) -> list[UnservedQueueSummary]:
    """Return the unpaused queues that have due jobs and no live worker, even if no process samples the queues."""
    return [
        UnservedQueueSummary(each.name, min(each.jobs, MAX_DUE_JOBS), each.wait_seconds, each.job_types)
        for each in find_unserved_queues(open_caller_gateway(database))
    ]


def list_new_dead_letters(database: str) -> list[NewDeadLetterSummary]:
    """Count the last day's dead letters by error and job type, except those of muted errors. Most jobs first."""
    return [
        NewDeadLetterSummary(
            write_fingerprint(each.fingerprint) if each.fingerprint else None,
            each.error_class,
            each.job_type,
            each.jobs,
        )
        for each in count_new_dead_letters(open_caller_gateway(database))
    ]


def describe_new_dead_letters(found: Sequence[NewDeadLetterSummary]) -> str:
    total = sum(each.count for each in found)
    return f"{'At least ' if total >= MAX_DEAD_LETTERS else ''}{counted(total, 'dead letter')} in the last 24 hours"


def advise_worker(queues: Sequence[UnservedQueueSummary]) -> str:
    names = shlex.quote(",".join(each.name for each in queues))
    return make_printable(f"Run `manage.py pgbroker_worker --queues {names}`.")
