"""Compare how long jobs wait with each queue's latency objective."""

from collections.abc import Iterable
from dataclasses import dataclass

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.activity import RANGES, Histogram
from django_pgbroker.models import Queue
from django_pgbroker.operations.activity import build_activity
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.store.activity import read_activity_rows
from django_pgbroker.store.gateway import CallerGateway, Gateway

#: The share of attempts that may wait longer than the objective.
ERROR_BUDGET = 0.01


@dataclass(frozen=True)
class Latency:
    """A queue's burn rates: the share of late attempts divided by the error budget. Above 1 is a miss."""

    objective_seconds: float
    burn_rate_5m: float
    burn_rate_1h: float


def read_latencies(using: str) -> dict[str, Latency]:
    """Return the queues that have an objective, by name."""
    queues = Queue.objects.using(using).filter(name__in=list(_objectives())).order_by("name")
    return measure_latencies(open_caller_gateway(using), queues.values_list("pk", "name"))


def measure_latencies(gateway: Gateway | CallerGateway, queues: Iterable[tuple[int, str]]) -> dict[str, Latency]:
    objectives, hour, found = _objectives(), RANGES["1h"], {}
    for queue_id, name in queues:
        if seconds := objectives.get(name):
            steps = build_activity(read_activity_rows(gateway, hour, queue_id), hour).steps
            minutes = [step.durations["wait"] for step in steps.values()]
            found[name] = Latency(seconds, _burn_rate(minutes[-5:], seconds), _burn_rate(minutes, seconds))
    return found


def _objectives() -> dict[str, float]:
    declared = get_settings().queues or {}
    return {
        name: queue.latency_objective_seconds for name, queue in declared.items() if queue.latency_objective_seconds
    }


def _burn_rate(waits: list[Histogram], seconds: float) -> float:
    attempts = sum(each.counts.total() for each in waits)
    return round(sum(each.count_above(seconds) for each in waits) / attempts / ERROR_BUDGET, 3) if attempts else 0.0
