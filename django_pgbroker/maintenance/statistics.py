"""Tasks that sample queues, and summarize and delete statistics."""

import threading
import time

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.maintenance.base import MaintenanceTask, OnDemandTask, TickResult
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.statistics import aggregate_stat_deltas, prune_stats, sample_queues, summarize_stats

#: The maximum time that an exiting process spends on its final samples.
_FINAL_SAMPLE_SECONDS = 2.0


class QueueSampler(OnDemandTask):
    """Store each queue's depth and age in its row, so that admin pages and backpressure never count jobs."""

    name = "sampler"
    interval_seconds = 5
    # A queue that is full in every state takes 0.1 to 0.2 s.
    batch_size = 10
    scans_jobs = True
    is_routine = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Sample up to ``batch`` queues, skipping any that another process has just sampled."""
        sampled = sample_queues(gateway, batch, max_age_seconds=self.interval_seconds * 0.8)
        return TickResult(sampled, has_more=sampled >= batch)


class FinalQueueSampler(QueueSampler):
    """Sample all queues once more, because the previous sample was taken while jobs were running."""

    def __init__(self) -> None:
        self._started_at = time.monotonic()

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Sample up to ``batch`` queues that haven't been sampled since this task was created."""
        age = time.monotonic() - self._started_at
        sampled = sample_queues(gateway, batch, max_age_seconds=age)
        return TickResult(sampled, has_more=sampled >= batch and age < _FINAL_SAMPLE_SECONDS)


def take_final_samples(alias: str, label: str) -> None:
    """Sample the queues as a worker exits, or its last jobs would show as running until another process samples.

    A failure is only logged, because the worker has finished its work. The arguments are passed to
    ``MaintenanceRunner``.
    """
    try:
        MaintenanceRunner(alias, [FinalQueueSampler], threading.Event(), label=label).run_once()
    except psycopg.Error as error:
        telemetry.debug(
            "maintenance.failed", f"Could not record final queue statistics: {error}".strip(), duty=QueueSampler.name
        )


class StatPruner(MaintenanceTask):
    """Delete per-minute statistics after ``minute_stat_days``."""

    name = "stat_pruner"
    interval_seconds = 600
    batch_size = 5000

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        pruned = prune_stats(gateway, batch, get_settings().retention_policy.minute_stat_days)
        return TickResult(pruned, has_more=pruned >= batch)


class StatSummarizer(MaintenanceTask):
    """Add per-minute statistics and state counts to the summaries for charts and the totals for metrics."""

    name = "stat_summarizer"
    interval_seconds = 30
    batch_size = 5000
    is_routine = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        days = get_settings().retention_policy.dashboard_stat_days
        count = summarize_stats(gateway, batch, days) + aggregate_stat_deltas(gateway, batch)
        return TickResult(count, has_more=count >= batch)
