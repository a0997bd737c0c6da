"""Throughput, failures, and wait and run times over a time range, and burn rates for latency objectives."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.activity import RANGES, Histogram, Resolution
from django_pgbroker.models import Queue, Tenant
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.gateway import CallerGateway, Gateway, Row
from django_pgbroker.store.statistics import read_activity_rows
from django_pgbroker.tenancy import active_scope, is_limited

#: The share of attempts that may wait longer than the objective.
ERROR_BUDGET = 0.01


@dataclass
class Attempts:
    """The attempts that finished in a period."""

    outcomes: Counter[int] = field(default_factory=Counter)
    durations: dict[str, Histogram] = field(default_factory=lambda: {"wait": Histogram(), "run": Histogram()})

    def add(self, measure: str, bucket: int, count: int, microseconds: float) -> None:
        if measure == "outcome":
            self.outcomes[bucket] += count
        else:
            self.durations[measure].add(bucket, count, microseconds)


@dataclass(frozen=True)
class Activity:
    """The attempts in each step of a range, by start time. The last step is still in progress.

    ``is_complete`` is false if attempts were left out because too many are waiting to be summarized.
    """

    step: timedelta
    steps: dict[datetime, Attempts]
    total: Attempts
    is_complete: bool


def read_activity(using: str, resolution: Resolution, queue_id: int | None = None) -> Activity:
    tenants = Tenant.objects.using(using).filter(name__in=active_scope.get().names)
    ids = list(tenants.values_list("pk", flat=True)) if is_limited() else None
    return build_activity(read_activity_rows(open_caller_gateway(using), resolution, queue_id, ids), resolution)


def build_activity(rows: list[Row], resolution: Resolution) -> Activity:
    start, is_complete = rows[0][:2]
    step = timedelta(seconds=resolution.step_seconds)
    steps, total = {start + step * index: Attempts() for index in range(resolution.points)}, Attempts()
    for _, _, starts_at, *counted in rows:
        if starts_at in steps:
            steps[starts_at].add(*counted)
            total.add(*counted)
    return Activity(step, steps, total, is_complete)


@dataclass(frozen=True)
class Latency:
    """A queue's burn rates: the share of late attempts divided by the error budget. Above 1 is a miss."""

    objective_seconds: float
    burn_rate_5m: float
    burn_rate_1h: float

    def is_missed(self, wait_seconds: float) -> bool:
        """Return whether the queue is slow, given the wait of its oldest pending job."""
        return self.burn_rate_1h > 1 or wait_seconds > self.objective_seconds


def read_latencies(using: str) -> dict[str, Latency]:
    """Return the queues that have an objective, by name."""
    queues = Queue.objects.using(using).filter(name__in=list(list_objectives())).order_by("name")
    return measure_latencies(open_caller_gateway(using), queues.values_list("pk", "name"))


def measure_latencies(gateway: Gateway | CallerGateway, queues: Iterable[tuple[int, str]]) -> dict[str, Latency]:
    objectives, hour, found = list_objectives(), RANGES["1h"], {}
    for queue_id, name in queues:
        if seconds := objectives.get(name):
            steps = build_activity(read_activity_rows(gateway, hour, queue_id), hour).steps
            minutes = [step.durations["wait"] for step in steps.values()]
            found[name] = Latency(seconds, _burn_rate(minutes[-5:], seconds), _burn_rate(minutes, seconds))
    return found


def count_late_minutes(gateway: Gateway, queue_id: int, seconds: float) -> int:
    """Return in how many minutes of the last hour an attempt finished that had waited longer than ``seconds``."""
    steps = build_activity(read_activity_rows(gateway, RANGES["1h"], queue_id), RANGES["1h"]).steps
    return sum(step.durations["wait"].count_above(seconds) > 0 for step in steps.values())


def list_objectives() -> dict[str, float]:
    declared = get_settings().queues or {}
    return {
        name: queue.latency_objective_seconds for name, queue in declared.items() if queue.latency_objective_seconds
    }


def _burn_rate(waits: list[Histogram], seconds: float) -> float:
    attempts = sum(each.counts.total() for each in waits)
    return round(sum(each.count_above(seconds) for each in waits) / attempts / ERROR_BUDGET, 3) if attempts else 0.0
