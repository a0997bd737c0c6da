"""Respond to ``/metrics``, ``/backlog`` and ``/health``, on at most one database connection."""

import math
import threading
import time
from collections.abc import Callable
from contextlib import closing
from http import HTTPStatus
from urllib.parse import parse_qs

import psycopg

from django_pgbroker import telemetry
from django_pgbroker.domain.errors import ConfigurationError, InvalidName
from django_pgbroker.domain.names import check_queue_name
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.metrics.collectors import (
    collect_all_job_metrics,
    collect_claims,
    collect_database,
    collect_maintenance,
)
from django_pgbroker.metrics.samples import CONTENT_TYPE, Samples
from django_pgbroker.operations.queries.overview import STALE_AFTER_SECONDS
from django_pgbroker.runtime.db.connections import open_session_gateway, open_stateless_gateway
from django_pgbroker.runtime.db.pooled_gateway import pooler_of
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.metrics import QueueMetrics, read_cluster, read_queues, try_exporter_lock
from django_pgbroker.store.replicas import StaleReplica, log_skipped_replica, wait_for_replica
from django_pgbroker.worker.claim_stats import ClaimStats
from django_pgbroker.worker.health import Response, json_response

#: An active exporter that isn't scraped for this long lets another process take over.
ACTIVE_SECONDS = 90

#: How long a scrape waits for the replica to catch up. Ages can be too high by about this much.
REPLICA_WAIT_SECONDS = 1.0
#: A replica that failed is left alone for this long, so that an outage doesn't delay every scrape.
REPLICA_RETRY_SECONDS = 60

_TIMEOUT_SECONDS = 5

_replica_failed_at: dict[str, float] = {}


class Exporter:
    """Serves the monitoring endpoints for one database.

    With ``elects``, only one process exports the database's metrics: the first to take a lock during a scrape. That
    process keeps its connection. The others connect for each request. With ``replica``, the metrics about jobs are
    read from that alias, on a second connection.
    """

    def __init__(
        self,
        alias: str,
        *,
        elects: bool = False,
        claims: ClaimStats | None = None,
        runner: MaintenanceRunner | None = None,
        replica: str | None = None,
    ) -> None:
        self._alias, self._replica, self._elects = alias, replica, elects
        self._claims, self._runner = claims, runner
        self._lock = threading.Lock()
        self._gateway: Gateway | None = None
        self._active_until = -math.inf
        self._is_failing = False

    def metrics(self, query: str = "") -> Response:
        try:
            failed = Samples()
        except ConfigurationError as error:
            return error_response(HTTPStatus.NOT_IMPLEMENTED, str(error))
        samples = self._read(self._collect) or failed
        samples.add("up", samples is not failed)
        samples.add("exporter_active", 0)
        if self._claims:
            collect_claims(samples, self._claims)
        if self._runner:
            collect_maintenance(samples, self._runner)
        return Response(HTTPStatus.OK, CONTENT_TYPE, samples.render())

    def backlog(self, query: str = "") -> Response:
        """Report the work in ``?queues=a,b`` that more workers could take."""
        params = parse_qs(query, keep_blank_values=True)
        if params.keys() - {"queues"}:
            return error_response(HTTPStatus.BAD_REQUEST, "The only parameter is 'queues', as in ?queues=default,mail.")
        try:
            names = [check_queue_name(name.strip()) for value in params.get("queues", ()) for name in value.split(",")]
        except InvalidName as error:
            return error_response(HTTPStatus.BAD_REQUEST, str(error))
        if (queues := self._read(lambda gateway: read_queues(gateway, names or None))) is None:
            return _UNAVAILABLE
        work = [_count_work(queue) for queue in queues if not queue.is_paused]
        figures = {
            "oldest_pending_age_seconds": round(max((seconds for _, seconds in work), default=0), 3),
            "pending": sum(jobs for jobs, _ in work),
            "running": sum(queue.running for queue in queues),
            "unknown_queues": sorted(set(names) - {queue.name for queue in queues}),
        }
        return json_response(HTTPStatus.OK, figures)

    def health(self, query: str = "") -> Response:
        """Report whether any worker and the maintenance tasks are running."""
        if (cluster := self._read(read_cluster)) is None:
            return _UNAVAILABLE
        if not cluster.workers:
            return error_response(HTTPStatus.SERVICE_UNAVAILABLE, "no workers are running")
        if cluster.maintenance_age_seconds > STALE_AFTER_SECONDS:
            return error_response(HTTPStatus.SERVICE_UNAVAILABLE, "maintenance is not running")
        return json_response(HTTPStatus.OK, {"status": "ok", "workers": cluster.workers})

    def close(self) -> None:
        """Let another process take over. Don't wait for a scrape, because the process is exiting."""
        if self._lock.acquire(blocking=False):
            self._disconnect()
            self._lock.release()

    def _collect(self, gateway: Gateway) -> Samples:
        samples = Samples()
        # A session's lock would stay with one of the pooler's connections.
        if self._elects and not pooler_of(gateway).shares_sessions:
            if not try_exporter_lock(gateway):
                return samples
            self._active_until = time.monotonic() + ACTIVE_SECONDS
        from_replica = _read_replica(gateway, self._replica) if self._replica else None
        samples = from_replica or samples
        collect_database(samples, gateway, with_jobs=from_replica is None)
        samples.add("exporter_active", 1)
        return samples

    def _read[T](self, read: Callable[[Gateway], T]) -> T | None:
        """Call ``read`` with a connection, or return ``None`` if the database is unavailable."""
        if not self._lock.acquire(timeout=_TIMEOUT_SECONDS):
            return None
        try:
            result = self._read_reconnecting(read)
        except psycopg.Error as error:
            if not self._is_failing:
                message = f"Could not read metrics. Run `manage.py pgbroker_doctor`. Error: {error}"
                telemetry.warning("metrics.failed", message.strip())
            self._is_failing = True
            self._disconnect()
            return None
        else:
            self._is_failing = False
            return result
        finally:
            if time.monotonic() > self._active_until:
                self._disconnect()
            self._lock.release()

    def _read_reconnecting[T](self, read: Callable[[Gateway], T]) -> T:
        if self._gateway is not None:
            try:
                return read(self._gateway)
            except psycopg.Error:
                if not self._gateway.connection.closed:
                    raise
            self._disconnect()
        self._gateway = _connect(self._alias, needs_session=self._elects)
        return read(self._gateway)

    def _disconnect(self) -> None:
        if self._gateway is not None:
            self._gateway.connection.close()
        self._gateway, self._active_until = None, -math.inf


def _connect(alias: str, *, needs_session: bool = False) -> Gateway:
    return (open_session_gateway if needs_session else open_stateless_gateway)(
        alias,
        "metrics",
        statement_timeout=f"{_TIMEOUT_SECONDS}s",
        lock_timeout="1s",
        idle_session_timeout=f"{ACTIVE_SECONDS}s",
    )


def _read_replica(primary: Gateway, alias: str) -> Samples | None:
    """Return the metrics about jobs from the replica ``alias``, or ``None`` if they must be read from the primary."""
    if time.monotonic() < _replica_failed_at.get(alias, -math.inf) + REPLICA_RETRY_SECONDS:
        return None
    samples = Samples()
    try:
        replica = _connect(alias)
        with closing(replica.connection):
            wait_for_replica(primary, replica, REPLICA_WAIT_SECONDS)
            collect_all_job_metrics(samples, replica)
    except (psycopg.Error, StaleReplica) as error:
        _replica_failed_at[alias] = time.monotonic()
        log_skipped_replica(alias, error)
        return None
    return samples


def _count_work(queue: QueueMetrics) -> tuple[int, float]:
    """Return how many jobs a worker could take, and how long the oldest has waited."""
    jobs, seconds = (0, 0.0) if queue.is_held else (queue.pending, queue.oldest_pending_seconds)
    return (jobs, seconds) if queue.probe_seconds is None else (jobs + 1, max(seconds, queue.probe_seconds))


def error_response(status: HTTPStatus, reason: str) -> Response:
    return json_response(status, {"status": "failing", "reason": reason})


_UNAVAILABLE = error_response(HTTPStatus.SERVICE_UNAVAILABLE, "the database is unavailable")
