"""Read the queues, workers and problems of a database once, for ``pgbroker_status`` and the doctor."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from django.db.models import F, Q, Sum

from django_pgbroker.domain.states import FAILURES, Outcome
from django_pgbroker.domain.validation import write_fingerprint
from django_pgbroker.models import Breaker, DeadLetter, ErrorGroup, JobType, Queue, StatMinute
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.managers import Left
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.problems.descriptions import Problem
from django_pgbroker.operations.problems.detection import (
    SCANNED,
    encode_unserved_queue,
    find_open_breakers,
    find_quarantined_types,
    list_problems,
)
from django_pgbroker.operations.queries.activity import Latency, read_latencies
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.operations.queries.overview import (
    UNKNOWN_TYPES_BATCH,
    QueueOverview,
    WorkerOverview,
    list_workers,
    summarize_queues,
)
from django_pgbroker.operations.queries.queue_status import QueueStatus, read_queue_statuses, with_status
from django_pgbroker.store.problems import find_unserved_queues
from django_pgbroker.store.unknown_types import find_unknown_types

#: The number of dead letters to show, and the number of characters to read of each error message.
SHOWN_DEAD_LETTERS = 10
_ERROR_START = 200

_MAX_QUARANTINED_ERRORS = 100


class Rate(NamedTuple):
    """Executions per second since the start of the previous minute."""

    done: float = 0.0
    failed: float = 0.0


class DeadLetterSummary(NamedTuple):
    job_id: int
    failed_seconds_ago: float
    job_type: str
    error: str


@dataclass(frozen=True, slots=True)
class Status:
    """What the admin's dashboard shows, for a command.

    Attributes:
        queues: The sampled counts, longest wait first.
        statuses: By queue name. Unlike ``queues``, these are current even if nothing samples the queues.
        workers: Those that are running or were lost in the last hour.
        problems: Most urgent first.
    """

    queues: Sequence[QueueOverview]
    statuses: Mapping[str, QueueStatus]
    workers: Sequence[WorkerOverview]
    latencies: Mapping[str, Latency]
    problems: Sequence[Problem]


@dataclass(frozen=True, slots=True)
class Board:
    """One refresh of ``pgbroker_status --watch``.

    Attributes:
        read_at: The database's time.
        rates: By queue name, for queues with recent executions.
        dead_letters: Most recently enqueued first.
    """

    read_at: datetime
    status: Status
    rates: Mapping[str, Rate]
    dead_letters: tuple[DeadLetterSummary, ...]


def read_status(database: str, scanned: int = SCANNED) -> Status:
    """``scanned`` is the number of jobs in each queue that are searched for unknown types."""
    open_caller_gateway(database)  # This explains an alias that can't be used.
    queues = list(with_status(Queue.objects.using(database)).order_by("name"))
    workers, latencies = list_workers(database), read_latencies(database)
    statuses = read_queue_statuses(queues, workers)
    problems = list_problems(
        lambda model: model._default_manager.using(database), statuses, workers, latencies, scanned
    )
    return Status(summarize_queues(queues), {each.queue.name: each for each in statuses}, workers, latencies, problems)


def encode_status(status: Status, database: str) -> dict[str, Any]:
    """Return the status for ``--json``, with the complete lists behind its problems."""
    gateway = open_caller_gateway(database)
    return {
        "problems": [each.as_json(database) for each in status.problems],
        "queues": [asdict(each) | {"is_stale": each.is_stale, "is_paused": each.is_paused} for each in status.queues],
        "latency_objectives": {name: asdict(each) for name, each in status.latencies.items()},
        "workers": [asdict(each) for each in status.workers],
        "unknown_types": [each._asdict() for each in find_unknown_types(gateway, UNKNOWN_TYPES_BATCH)],
        "unserved_queues": [encode_unserved_queue(each) for each in find_unserved_queues(gateway)],
        "tripped_breakers": list(find_open_breakers(Breaker.objects.using(database)).values_list("name", flat=True)),
        "quarantined_types": [each.name for each in find_quarantined_types(JobType.objects.using(database))],
        "quarantined_errors": list_quarantined_errors(database),
    }


def list_quarantined_errors(database: str) -> list[str]:
    groups = ErrorGroup.objects.using(database).filter(quarantined_at__isnull=False).order_by("fingerprint")
    return [write_fingerprint(each) for each in groups.values_list("fingerprint", flat=True)[:_MAX_QUARANTINED_ERRORS]]


def read_board(using: str) -> Board:
    status, read_at = read_status(using), read_clock(using)
    return Board(read_at, status, _read_rates(using, read_at), _read_dead_letters(using))


def _read_rates(using: str, read_at: datetime) -> dict[str, Rate]:
    start = read_at.replace(second=0, microsecond=0) - timedelta(minutes=1)
    seconds = (read_at - start).total_seconds()
    recent = StatMinute.objects.using(using).filter(minute__gte=start).values_list("queue__name")
    sums = recent.annotate(
        done=Sum("jobs", filter=Q(outcome=Outcome.COMPLETED), default=0),
        failed=Sum("jobs", filter=Q(outcome__in=FAILURES), default=0),
    )
    return {name: Rate(float(done) / seconds, float(failed) / seconds) for name, done, failed in sums}


def _read_dead_letters(using: str) -> tuple[DeadLetterSummary, ...]:
    newest = (
        DeadLetter.objects.using(using)
        .order_by("-pk")
        .annotate(age=Clock() - F("finished_at"), error_start=Left("error_message", _ERROR_START))
    )
    rows = newest.values_list("pk", "age", "job_type__name", "error_class", "error_start", "reason")
    return tuple(
        DeadLetterSummary(
            job_id,
            max(age.total_seconds(), 0.0),
            job_type,
            ": ".join(part for part in (error_class, error_start) if part) or reason or "",
        )
        for job_id, age, job_type, error_class, error_start, reason in rows[:SHOWN_DEAD_LETTERS]
    )
