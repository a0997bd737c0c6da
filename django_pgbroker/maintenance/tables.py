"""Tasks that create history partitions and rebuild bloated indexes."""

import math
import threading
import time
from functools import partial

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.maintenance.base import MaintenanceTask, TickResult
from django_pgbroker.operations.reindex import IndexChange, ReindexBusy, ReindexInterrupted, find_due_indexes, reindex
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.partitions import ensure_partitions, explain_missing_rights

#: A process that is unable to reindex tries again, and logs the reason again, after this long.
_UNAVAILABLE_SECONDS = 12 * 3600


class Partitioner(MaintenanceTask):
    """Create the history partitions for the coming days, so that no row lands in a default partition."""

    name = "partitioner"
    interval_seconds = 3600
    # Attaching a partition locks the default partition, so each one is committed separately.
    in_transaction = False

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        """Create all missing partitions, regardless of ``batch``."""
        settings = get_settings()
        if missing := explain_missing_rights(gateway):
            telemetry.warning("partitions.not_permitted", " ".join(missing))
        created = ensure_partitions(gateway, settings.partition_period, settings.partition_days_ahead)
        report = partial(telemetry.info, "partition.created", "Created history partitions.", names=",".join(created))
        return TickResult(len(created), reports=(report,) if created else ())


class Reindexer(MaintenanceTask):
    """Rebuild bloated indexes during ``REINDEX_HOUR``, and drop the leftovers of interrupted rebuilds at any hour.

    The rebuild runs in a daemon thread, so neither the other tasks nor a shutdown wait for it.
    """

    name = "reindexer"
    interval_seconds = 60
    in_transaction = False

    def __init__(self) -> None:
        self.thread: threading.Thread | None = None
        self._is_first_tick = True
        self._paused_until = -math.inf

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        # A short-lived process, such as `pgbroker_reaper --once`, would exit in the middle of the rebuild.
        if self._is_first_tick:
            self._is_first_tick = False
        elif self._can_start() and find_due_indexes(gateway, scheduled=True):
            arguments = (gateway.alias, threading.current_thread())
            self.thread = threading.Thread(target=self._run, args=arguments, name="pgbroker-reindex", daemon=True)
            self.thread.start()
        return TickResult(0)

    def _can_start(self) -> bool:
        is_running = self.thread is not None and self.thread.is_alive()
        return get_settings().reindex_hour is not None and not is_running and time.monotonic() >= self._paused_until

    def _run(self, alias: str, runner: threading.Thread) -> None:
        try:
            reindex(alias, _log_change, scheduled=True, should_stop=lambda: not runner.is_alive())
        except ReindexBusy:
            pass
        except ConfigurationError as error:
            self._paused_until = time.monotonic() + _UNAVAILABLE_SECONDS
            telemetry.info("reindex.unavailable", str(error))
        except (ReindexInterrupted, psycopg.Error) as error:
            if runner.is_alive():
                telemetry.warning("reindex.failed", f"Index maintenance will be retried: {str(error).strip()}")


class SkippedReindexer(Reindexer):
    """Report a due rebuild, in a worker whose ``--max-connections`` leaves no room for it."""

    def _run(self, alias: str, runner: threading.Thread) -> None:
        self._paused_until = time.monotonic() + _UNAVAILABLE_SECONDS
        message = "An index rebuild is due, but exceeds --max-connections. Run `manage.py pgbroker_reindex`."
        telemetry.warning("reindex.skipped", message)


def _log_change(change: IndexChange) -> None:
    name, before, after = change
    if before is None:
        telemetry.info("reindex.leftover_dropped", "Dropped an index left by an interrupted rebuild.", index=name)
    else:
        telemetry.info(
            "reindex.rebuilt", "Rebuilt a bloated index.", index=name, bytes_before=before, bytes_after=after
        )
