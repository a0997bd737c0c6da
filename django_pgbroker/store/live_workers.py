"""Read the workers to decide which of them can take a job."""

import json
from collections.abc import Collection, Iterable
from typing import NamedTuple

from django_pgbroker.domain.alerts.rules import TOLERANCE
from django_pgbroker.domain.worker_status import LiveWorker, WorkerStatus, decide_worker_status, list_open_queues
from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import CallerGateway, Gateway


class AbandonedHandler(NamedTuple):
    """A handler that ignored a cancellation or timeout, and is still running although its attempt has finished."""

    job_id: int
    attempt: int
    worker_id: int
    worker: str


def list_live_workers(gateway: Gateway | CallerGateway, job_type_ids: Iterable[int] = ()) -> list[LiveWorker]:
    """Return the workers that are alive or draining. Each has only those of its job types that you ask for."""
    workers = []
    for row in gateway.fetch("list_unstopped_workers", {"job_type_ids": array_of_integers(job_type_ids)}):
        worker_id, age, interval, drain_seconds, queues, paused, type_ids, *rest = row
        concurrency, running, full, heartbeat_at, has_maintained = rest
        status = decide_worker_status(age, interval, has_stopped=False, is_draining=drain_seconds is not None)
        if status is WorkerStatus.LOST:
            continue
        queues, paused = json.loads(queues), json.loads(paused)
        is_restarting = drain_seconds is not None and drain_seconds < TOLERANCE.total_seconds()
        workers.append(
            LiveWorker(
                worker_id,
                status,
                open_queues=list_open_queues(status, queues, paused),
                paused_queues=list_open_queues(status, queues, ()).intersection(paused),
                restarting_queues=frozenset(queues if is_restarting else ()),
                job_type_ids=frozenset(type_ids),
                concurrency=concurrency,
                running_count=running,
                notes=json.loads(full),
                heartbeat_at=heartbeat_at,
                has_maintained=has_maintained,
            )
        )
    return workers


def list_served_queues(gateway: Gateway | CallerGateway) -> set[str]:
    """Return the queues that a worker takes jobs from, unless the whole queue is paused."""
    return {name for worker in list_live_workers(gateway) for name in worker.open_queues}


def find_abandoned_handlers(gateway: Gateway | CallerGateway, job_ids: Collection[int]) -> list[AbandonedHandler]:
    """Return those of these jobs, as of the live workers' last heartbeats."""
    tokens = [token for worker in list_live_workers(gateway) for token in worker.abandoned_tokens] if job_ids else []
    params = {"ids": array_of_integers(job_ids), "tokens": array_of_integers(tokens)}
    return [AbandonedHandler(*row) for row in gateway.fetch("find_attempts_by_token", params)] if tokens else []
