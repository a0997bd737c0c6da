"""Read the data for the live dashboard of ``pgbroker_status --watch``."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import NamedTuple

from django.db.models import F, Q, Sum

from django_pgbroker.domain.states import FAILURES, Outcome
from django_pgbroker.models import DeadLetter, StatMinute
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.managers import Left
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.operations.queries.overview import QueueOverview, WorkerOverview, list_queues, list_workers
from django_pgbroker.operations.queries.problem_list import Problem, read_problems

#: The number of dead letters to show, and the number of characters to read of each error message.
SHOWN_DEAD_LETTERS = 10
_ERROR_START = 200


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
class Board:
    """One refresh of the dashboard.

    Attributes:
        read_at: The database's time.
        queues: Longest wait first.
        workers: Those that are running or were lost in the last hour.
        rates: By queue name, for queues with recent executions.
        dead_letters: Most recently enqueued first.
        problems: Most urgent first.
    """

    read_at: datetime
    queues: Sequence[QueueOverview]
    workers: Sequence[WorkerOverview]
    rates: Mapping[str, Rate]
    dead_letters: tuple[DeadLetterSummary, ...]
    problems: Sequence[Problem] = ()


def read_board(using: str) -> Board:
    open_caller_gateway(using)
    read_at = read_clock(using)
    return Board(
        read_at=read_at,
        queues=list_queues(using),
        workers=list_workers(using),
        rates=_read_rates(using, read_at),
        dead_letters=_read_dead_letters(using),
        problems=read_problems(using),
    )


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
