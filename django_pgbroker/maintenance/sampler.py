"""Sample the depth and age of queues."""

import threading
import time

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.sampling import sample_queues

#: The maximum time that an exiting process spends on its final samples.
_LAST_SECONDS = 2.0


class Sampler(OnDemandTask):
    """Store each queue's depth and age in its row, so that admin pages and backpressure never count jobs."""

    name = "sampler"
    interval_seconds = 5
    # A queue that is full in every state takes 0.1 to 0.2 s.
    batch_size = 10
    is_routine = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Sample up to ``batch`` queues, skipping any that another process has just sampled."""
        sampled = sample_queues(gateway, batch, max_age_seconds=self.interval_seconds * 0.8)
        return TickResult(sampled, has_more=sampled >= batch)


class LastSampler(Sampler):
    """Sample all queues once more, because the previous sample was taken while jobs were running."""

    def __init__(self) -> None:
        self._began = time.monotonic()

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Sample up to ``batch`` queues that haven't been sampled since this task was created."""
        age = time.monotonic() - self._began
        sampled = sample_queues(gateway, batch, max_age_seconds=age)
        return TickResult(sampled, has_more=sampled >= batch and age < _LAST_SECONDS)


def leave_samples(alias: str, label: str) -> None:
    """Sample the queues as a worker exits, or its last jobs would show as running until another process samples.

    A failure is only logged, because the worker has finished its work. The arguments are passed to
    ``MaintenanceRunner``.
    """
    try:
        MaintenanceRunner(alias, [LastSampler], threading.Event(), label=label).run_once()
    except psycopg.Error as error:
        telemetry.debug(
            "maintenance.failed", f"Could not record final queue statistics: {error}".strip(), duty=Sampler.name
        )
