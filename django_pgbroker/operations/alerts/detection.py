"""Find problems in the rows that workers already write, and store the alerts that they raise."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from django_pgbroker.domain.alerts.rules import (
    LONG_AFTER,
    TOLERANCE,
    Alert,
    AlertKind,
    Incident,
    open_incident,
    update_alerts,
    update_incident,
)
from django_pgbroker.operations.queries.activity import count_late_minutes, list_objectives, measure_latencies
from django_pgbroker.operations.queries.history_size import LARGE_BYTES, forecast_history
from django_pgbroker.operations.queries.long_tasks import list_long_tasks
from django_pgbroker.operations.queries.overview import STALE_AFTER_SECONDS
from django_pgbroker.operations.stalls.detection import list_stalls
from django_pgbroker.store import problems
from django_pgbroker.store.alerts import list_alerts, save_alerts
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.stalls import is_job_pending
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
    stored = list_alerts(gateway)
    incidents = {each.subject: Incident.from_alert(each) for each in stored if each.kind == AlertKind.RESOLVED}
    groups = problems.find_failing_groups(gateway, batch) if AlertKind.DEAD_LETTERS in kinds else []
    changed = [_update_group(group, now) for group in groups]
    updated = incidents | _open_incidents(changed, incidents, now)

    finder = _Finder(gateway, absent_seconds, stored, updated)
    checked = set(kinds) - {AlertKind.RESOLVED, AlertKind.LARGE_HISTORY}
    found = [alert for kind in checked for alert in finder.by_kind[kind]()]
    changed += update_alerts(stored, found, checked, now, incidents)
    updated |= _open_incidents(changed, incidents, now)

    watched = [each for each in updated.values() if each.is_open and each.alerted_at < now]
    watched = [each for each in watched if each.alert.kind in checked]
    remaining = finder.find_remaining(watched, found)
    for each in watched:
        updated[each.alert.problem] = update_incident(each, now, is_gone=each.alert.problem not in remaining)
    changed += [each.as_alert() for problem, each in updated.items() if each != incidents.get(problem)]
    if AlertKind.LARGE_HISTORY in kinds:
        changed += _update_history_alert(gateway, stored, now)
    save_alerts(gateway, changed, now, channels)
    return Raised(sum(each.raised_at == now for each in changed), has_more=len(groups) >= batch)


def _update_history_alert(gateway: Gateway, stored: Sequence[Alert], now: datetime) -> Iterator[Alert]:
    """Raise the alert only if it has no row. That is pruned once the forecast has been far lower for a week."""
    forecast = forecast_history(gateway)
    if previous := next((each for each in stored if each.kind == AlertKind.LARGE_HISTORY), None):
        if forecast.bytes >= LARGE_BYTES / 2:
            yield previous._replace(occurred_at=now)
    elif forecast.is_large:
        yield Alert(AlertKind.LARGE_HISTORY, "", forecast._asdict(), now, now)


def _open_incidents(changed: Sequence[Alert], incidents: Mapping[str, Incident], now: datetime) -> dict[str, Incident]:
    """Return an incident for each alert that is raised now. Runs that a schedule has missed have no end."""
    raised = [each for each in changed if each.raised_at == now and not each.details.get("runs")]
    return {each.problem: open_incident(each, incidents.get(each.problem), now) for each in raised}


def _is_current(alert: Alert) -> bool:
    """Return whether the alert was found because its problem exists now, and not because it happened recently."""
    return alert.kind != AlertKind.OPEN_BREAKER and not alert.details.get("runs")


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

    def __init__(
        self, gateway: Gateway, absent_seconds: float | None, stored: Sequence[Alert], incidents: Mapping[str, Incident]
    ) -> None:
        self._gateway = gateway
        self._absent_seconds = absent_seconds
        self._incidents = incidents
        self._failing = [each for each in stored if each.kind == AlertKind.FAILING_JOBS and each.occurred_at]
        self._already_reported: set[str] = set()
        self._stored = {(each.kind, each.subject): each for each in stored}
        # A queue that is only paused on a worker raises no alert, so it must not hide another.
        self._unserved = {each.name: each for each in problems.find_unserved_queues(gateway) if each.unserved_seconds}
        self.by_kind: dict[AlertKind, Callable[[], Iterator[Alert]]] = {
            AlertKind.NO_WORKERS: self._find_no_workers,
            AlertKind.UNSERVED_QUEUE: self._find_unserved_queues,
            AlertKind.UNKNOWN_TYPE: self._find_unknown_types,
            AlertKind.STALLED_JOBS: self._find_stalled_jobs,
            AlertKind.DEAD_LETTERS: self._find_dead_letters_without_error,
            AlertKind.FAILING_JOBS: self._find_failing_jobs,
            AlertKind.INTERRUPTED_JOBS: self._find_interrupted_jobs,
            AlertKind.LONG_TASK: self._find_long_tasks,
            AlertKind.OPEN_BREAKER: self._find_opened_breakers,
            AlertKind.MISSED_SCHEDULE: self._find_missed_schedules,
            AlertKind.SLOW_QUEUE: self._find_slow_queues,
        }

    def find_remaining(self, incidents: Sequence[Incident], found: Sequence[Alert]) -> set[str]:
        """Return the problems of these incidents that haven't ended, even if they would raise no alert now."""
        remaining = self._already_reported | {each.problem for each in found if _is_current(each)}
        errors = {each.alert.fingerprint: each for each in incidents if each.alert.fingerprint}
        for fingerprint in problems.find_unresolved_errors(self._gateway, errors):
            remaining.add(errors[fingerprint].alert.problem)
        return remaining | {each.alert.problem for each in incidents if self._is_hidden(each.alert)}

    def _is_hidden(self, alert: Alert) -> bool:
        """Return whether the problem may still exist, although the search for its kind leaves it out."""
        match alert.kind:
            case AlertKind.NO_WORKERS:
                return self._absent_seconds != 0
            case AlertKind.UNSERVED_QUEUE | AlertKind.SLOW_QUEUE:
                return alert.subject in self._unserved
            case AlertKind.UNKNOWN_TYPE:
                is_unserved = any(alert.details["job_type"] in each.job_types for each in self._unserved.values())
                return is_unserved or self._absent_seconds != 0
            case AlertKind.STALLED_JOBS:
                return is_job_pending(self._gateway, alert.details["id"])
            case AlertKind.DEAD_LETTERS if not alert.fingerprint:
                return problems.describe_dead_letter(self._gateway, alert.details["id"]) is not None
            case AlertKind.OPEN_BREAKER:
                return problems.is_breaker_open(self._gateway, alert.details["id"])
        return False

    def _find_failing_jobs(self) -> Iterator[Alert]:
        """Leave out an error that has raised an alert since its jobs began to fail, such as for its dead letters."""
        known = {each.fingerprint for each in self._failing}
        for each in problems.find_persistent_errors(self._gateway, [each.details["id"] for each in self._failing]):
            details = {"error": each.fingerprint, "id": each.job_id, "jobs": each.jobs, "since": each.since.isoformat()}
            alert = Alert(AlertKind.FAILING_JOBS, str(each.fingerprint), details)
            incident = self._incidents.get(alert.problem)
            is_reported = incident is not None and incident.is_open and incident.alerted_at > each.since
            if is_reported and each.fingerprint not in known:
                self._already_reported.add(alert.problem)
            else:
                yield alert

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

    def _find_stalled_jobs(self) -> Iterator[Alert]:
        """Leave out a stall that has already raised the alert for a slow queue."""
        for each in list_stalls(self._gateway):
            slow = self._stored.get((AlertKind.SLOW_QUEUE, each.queue))
            if not (slow and slow.occurred_at and slow.raised_at and slow.raised_at.timestamp() > each.since):
                yield Alert(AlertKind.STALLED_JOBS, each.subject, each._asdict())

    def _find_dead_letters_without_error(self) -> Iterator[Alert]:
        for each in problems.count_new_dead_letters(self._gateway, _SCANNED):
            if each.fingerprint is None:
                details = {"job_type": each.job_type, "jobs": each.jobs, "id": each.last_job_id}
                yield Alert(AlertKind.DEAD_LETTERS, f"type {each.job_type}", details, each.last_failed_at)

    def _find_interrupted_jobs(self) -> Iterator[Alert]:
        """These are events, because a process that is replaced soon after its start never checks for conditions."""
        for name, job_id, times, created_at in problems.find_interrupted_jobs(self._gateway):
            yield Alert(AlertKind.INTERRUPTED_JOBS, name, {"id": job_id, "times": times}, created_at)

    def _find_long_tasks(self) -> Iterator[Alert]:
        """Yield the latest start of each type, so that a task that has hung for days doesn't hide new ones."""
        tasks = sorted(list_long_tasks(self._gateway), key=lambda each: each.started_at)
        for name, task in {each.job_type: each for each in tasks}.items():
            yield Alert(AlertKind.LONG_TASK, name, {"id": task.id}, task.started_at + LONG_AFTER)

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
            if latencies[name].is_missed(wait_seconds) and (
                wait_seconds > objective or count_late_minutes(self._gateway, queue_id, objective) > _RESTART_MINUTES
            ):
                details = {"id": queue_id, "objective": objective, "burn_rate": burn_rate, "wait_seconds": wait_seconds}
                yield Alert(AlertKind.SLOW_QUEUE, name, details)
