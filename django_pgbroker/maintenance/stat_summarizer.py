"""Add up the per-minute statistics, so that a chart costs the same with any number of workers and job types."""

from django_pgbroker.maintenance.duty import MaintenanceTask, TickResult
from django_pgbroker.store.activity import fold_stat_deltas, summarize_stats
from django_pgbroker.store.gateway import Gateway


class StatSummarizer(MaintenanceTask):
    name = "stat_summarizer"
    interval_seconds = 30
    batch_size = 5000
    is_routine = True

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        count = summarize_stats(gateway, batch) + fold_stat_deltas(gateway, batch)
        return TickResult(count, has_more=count >= batch)
