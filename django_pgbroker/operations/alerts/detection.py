"""Find problems in the rows that workers already write, and store the alerts that they raise."""

from collections.abc import Callable, Collection, Iterator
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.alerts.rules import TOLERANCE, Alert, AlertKind, update_alerts
from django_pgbroker.operations.queries.activity import count_late_minutes, list_objectives, measure_latencies
from django_pgbroker.operations.queries.overview import STALE_AFTER_SECONDS
from django_pgbroker.store import problems
from django_pgbroker.store.alerts import list_alerts, save_alerts
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.unknown_types import find_unknown_types, find_unserved_types

#: The number of rows to scan at the head of each queue, and among the dead letters for those without an error.
_SCANNED = 1_000

#: The jobs that waited during a restart all start within this many calendar minutes.
_RESTART_MINUTES = 2


class Raised(NamedTuple):
    """The number of alerts raised, and whether more error groups are waiting to be checked."""

    alerts: int
    has_more: bool


def raise_alerts(gateway: Gateway, kinds: Collection[AlertKind], channels: Collection[str], batch: int) -> Raised:
    """Check for these kinds of problems. The caller holds the maintenance task's lock."""
    absent_seconds, now = problems.measure_worker_absence(gateway)
    finder = _Finder(gateway, absent_seconds)
    found = [alert for kind in kinds for alert in finder.by_kind[kind]()]
    changed = list(update_alerts(list_alerts(gateway), found, kinds, now))
    groups = problems.find_failing_groups(gateway, batch) if AlertKind.DEAD_LETTERS in kinds else []
    changed += [_update_group(group, now) for group in groups]
    save_alerts(gateway, changed, now, channels)
    return Raised(sum(each.raised_at == now for each in changed), has_more=len(groups) >= batch)


def _update_group(group: problems.FailingGroup, now: datetime) -> Alert:
    """Record how far the group has been checked. It raises no alert if its new failures were all retried."""
    details = group.details or {"fingerprint": group.fingerprint}
    if group.jobs:
        details = details | {
            "jobs": group.jobs,
            "since": group.since.isoformat(),
            "is_return": group.is_return,
            "is_digest": group.raised_at is not None and not group.is_return,
        }
    raised_at = now if group.jobs else group.raised_at
    return Alert(AlertKind.DEAD_LETTERS, str(group.fingerprint), details, group.last_seen_at, raised_at)


class _Finder:
    """Finds each kind of problem. A queue without a worker is not reported again for its job types or its latency."""

    def __init__(self, gateway: Gateway, absent_seconds: float | None) -> None:
        self._gateway = gateway
        self._absent_seconds = absent_seconds
        self._unserved = {queue.name: queue for queue in problems.find_unserved_queues(gateway)}
        self.by_kind: dict[AlertKind, Callable[[], Iterator[Alert]]] = {
            AlertKind.NO_WORKERS: self._find_no_workers,
            AlertKind.UNSERVED_QUEUE: self._find_unserved_queues,
            AlertKind.UNKNOWN_TYPE: self._find_unknown_types,
            AlertKind.DEAD_LETTERS: self._find_dead_letters_without_error,
            AlertKind.INTERRUPTED_JOBS: self._find_interrupted_jobs,
            AlertKind.OPEN_BREAKER: self._find_opened_breakers,
            AlertKind.MISSED_SCHEDULE: self._find_missed_schedules,
            AlertKind.SLOW_QUEUE: self._find_slow_queues,
        }

    def _find_no_workers(self) -> Iterator[Alert]:
        if self._absent_seconds is None or self._absent_seconds >= TOLERANCE.total_seconds():
            yield Alert(AlertKind.NO_WORKERS, "", {"seconds": self._absent_seconds})

    def _find_unserved_queues(self) -> Iterator[Alert]:
        for queue in self._unserved.values():
            if queue.unserved_seconds >= TOLERANCE.total_seconds():
                yield Alert(AlertKind.UNSERVED_QUEUE, queue.name, queue._asdict())

    def _find_unknown_types(self) -> Iterator[Alert]:
        in_unserved_queues = {name for queue in self._unserved.values() for name in queue.job_types}
        for name, jobs in find_unknown_types(self._gateway, _SCANNED):
            if name not in in_unserved_queues:
                yield Alert(AlertKind.UNKNOWN_TYPE, name, {"job_type": name, "jobs": jobs})
        for queue, name, jobs in find_unserved_types(self._gateway, _SCANNED):
            if queue not in self._unserved:
                yield Alert(AlertKind.UNKNOWN_TYPE, f"{name} {queue}", {"job_type": name, "jobs": jobs, "queue": queue})

    def _find_dead_letters_without_error(self) -> Iterator[Alert]:
        for each in problems.count_new_dead_letters(self._gateway, _SCANNED):
            if each.fingerprint is None:
                details = {"job_type": each.job_type, "jobs": each.jobs, "id": each.last_job_id}
                yield Alert(AlertKind.DEAD_LETTERS, f"type {each.job_type}", details, each.last_failed_at)

    def _find_interrupted_jobs(self) -> Iterator[Alert]:
        """These are events, because a process that is replaced soon after its start never checks for conditions."""
        for name, job_id, times, created_at in problems.find_interrupted_jobs(self._gateway):
            yield Alert(AlertKind.INTERRUPTED_JOBS, name, {"id": job_id, "times": times}, created_at)

    def _find_opened_breakers(self) -> Iterator[Alert]:
        for breaker_id, name, opened_at, reason in problems.find_opened_breakers(self._gateway):
            yield Alert(AlertKind.OPEN_BREAKER, name, {"id": breaker_id, "reason": reason}, opened_at)

    def _find_missed_schedules(self) -> Iterator[Alert]:
        for schedule_id, due_at, runs in problems.find_missed_schedules(self._gateway):
            yield Alert(AlertKind.MISSED_SCHEDULE, str(schedule_id), {"runs": runs}, due_at)

    def _find_slow_queues(self) -> Iterator[Alert]:
        if not (names := list_objectives().keys() - self._unserved.keys()):
            return
        queues = problems.list_queue_waits(self._gateway, names, STALE_AFTER_SECONDS)
        latencies = measure_latencies(self._gateway, [(queue_id, name) for queue_id, name, _ in queues])
        for queue_id, name, wait_seconds in queues:
            objective, burn_rate = latencies[name].objective_seconds, latencies[name].burn_rate_1h
            if wait_seconds > objective or (
                burn_rate > 1 and count_late_minutes(self._gateway, queue_id, objective) > _RESTART_MINUTES
            ):
                details = {"id": queue_id, "objective": objective, "burn_rate": burn_rate, "wait_seconds": wait_seconds}
                yield Alert(AlertKind.SLOW_QUEUE, name, details)
