"""Decide when a problem raises an alert. It has one alert when it begins, and one when it has ended."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Any, NamedTuple, Self

#: The minimum time between two alerts about one subject.
REPEAT_AFTER = timedelta(hours=1)

#: A shorter interruption, such as a restart or a rolling deploy, raises no alert.
TOLERANCE = timedelta(minutes=2)

#: An error keeps failing if one job has failed with it for this long. A shorter outage raises no alert.
FAILING_FOR = timedelta(minutes=4)

#: A dead letter counts as new for this long.
NEW_FOR = timedelta(hours=24)

#: A job that shutdowns have interrupted this often probably takes longer than a worker's process lives.
MANY_INTERRUPTIONS = 3

#: A task without a time limit is reported when it has run for this long.
LONG_AFTER = timedelta(hours=1)


class AlertKind(StrEnum):
    """The values are stored and used in the settings. A message lists its alerts in this order."""

    NO_WORKERS = "no_workers"
    UNSERVED_QUEUE = "unserved_queue"
    UNKNOWN_TYPE = "unknown_type"
    STALLED_JOBS = "stalled_jobs"
    DEAD_LETTERS = "dead_letters"
    FAILING_JOBS = "failing_jobs"
    INTERRUPTED_JOBS = "interrupted_jobs"
    LONG_TASK = "long_task"
    OPEN_BREAKER = "open_breaker"
    MISSED_SCHEDULE = "missed_schedule"
    SLOW_QUEUE = "slow_queue"
    LARGE_HISTORY = "large_history"
    RESOLVED = "resolved"


#: These conditions also hold while workers are starting.
ABOUT_WORKERS = frozenset(
    {AlertKind.NO_WORKERS, AlertKind.UNSERVED_QUEUE, AlertKind.UNKNOWN_TYPE, AlertKind.SLOW_QUEUE}
)

#: These kinds last until they are resolved. The others are events.
CONDITIONS = ABOUT_WORKERS | {AlertKind.FAILING_JOBS, AlertKind.STALLED_JOBS}

#: The rows don't show when these conditions began, so they must be observed for the whole ``TOLERANCE``.
_OBSERVED = frozenset({AlertKind.UNKNOWN_TYPE, AlertKind.SLOW_QUEUE})


class Alert(NamedTuple):
    """The state of one subject.

    Attributes:
        kind: An ``AlertKind``, or a kind that a newer release has stored.
        subject: A name or ID that is unique within the kind.
        details: Numbers and names for the message. Never text from a job, which erasure could not find here.
        occurred_at: The time of the latest event, or since when a condition has held. ``None`` if it is resolved.
        raised_at: When the subject last raised an alert.
    """

    kind: str
    subject: str
    details: dict[str, Any]
    occurred_at: datetime | None = None
    raised_at: datetime | None = None

    @property
    def fingerprint(self) -> int | None:
        """The error group that the alert is about, if any."""
        return self.details.get("fingerprint") or self.details.get("error")

    @property
    def problem(self) -> str:
        """Identify the problem. The retries and the dead letters of one error are the same problem."""
        return f"error {self.fingerprint}" if self.fingerprint else f"{self.kind} {self.subject}"


class Incident(NamedTuple):
    """A problem that has raised an alert. It is stored as the ``RESOLVED`` alert that is raised when it has ended.

    Attributes:
        alert: The first alert about the problem, without its times.
        alerted_at: When the problem last raised an alert.
        gone_at: Since when the problem has no longer been found.
        resolved_at: When an end was last reported. Before ``alerted_at``, it was the end of an earlier incident.
    """

    alert: Alert
    alerted_at: datetime
    gone_at: datetime | None = None
    resolved_at: datetime | None = None

    @property
    def is_open(self) -> bool:
        return self.resolved_at is None or self.resolved_at < self.alerted_at

    @classmethod
    def from_alert(cls, stored: Alert) -> Self:
        assert stored.occurred_at is not None
        gone_at = (text := stored.details["gone_at"]) and datetime.fromisoformat(text)
        return cls(Alert(*stored.details["alert"]), stored.occurred_at, gone_at, stored.raised_at)

    def as_alert(self) -> Alert:
        details = {"alert": self.alert[:3], "gone_at": self.gone_at}
        return Alert(AlertKind.RESOLVED, self.alert.problem, details, self.alerted_at, self.resolved_at)


def update_alerts(
    stored: Iterable[Alert],
    found: Iterable[Alert],
    checked: Collection[str],
    now: datetime,
    incidents: Mapping[str, Incident],
) -> Iterator[Alert]:
    """Yield the alerts whose state changes. Those to send have ``raised_at`` set to ``now``.

    Args:
        found: The current conditions and the recent events.
        checked: The kinds that were searched for. The others keep their state.
        incidents: By problem.
    """
    before = {(each.kind, each.subject): each for each in stored if each.kind in checked}
    after = {key: each._replace(occurred_at=None) if each.kind in CONDITIONS else each for key, each in before.items()}
    for each in found:
        key = (each.kind, each.subject)
        previous = before.get(key, each)
        occurred_at = each.occurred_at or previous.occurred_at or now
        after[key] = each._replace(occurred_at=occurred_at, raised_at=previous.raised_at)
    for key, each in after.items():
        if _is_due(each, incidents.get(each.problem), now):
            yield each._replace(raised_at=now)
        elif key not in before or each.occurred_at != before[key].occurred_at:
            yield each


def _is_due(alert: Alert, incident: Incident | None, now: datetime) -> bool:
    if alert.occurred_at is None or (alert.kind in _OBSERVED and now - alert.occurred_at < TOLERANCE):
        return False
    if alert.raised_at is None:
        return True
    # The last message must not say that a problem has ended while it is back.
    has_ended = incident is not None and not incident.is_open
    return alert.raised_at < alert.occurred_at and (has_ended or now - alert.raised_at >= REPEAT_AFTER)


def open_incident(alert: Alert, previous: Incident | None, now: datetime) -> Incident:
    """Return the incident for an alert that is raised now."""
    if previous is not None and previous.is_open:
        return previous._replace(alerted_at=now, gone_at=None)
    return Incident(alert, now, None, None if previous is None else previous.resolved_at)


def update_incident(incident: Incident, now: datetime, *, is_gone: bool) -> Incident:
    """Resolve an open incident once its problem has stayed away.

    A problem that came back after its end was reported must stay away for longer. So one that comes and goes sends
    three messages and then none until it has really ended.
    """
    if not is_gone:
        return incident._replace(gone_at=None)
    gone_at = incident.gone_at or now
    is_return = incident.resolved_at is not None and incident.alerted_at - incident.resolved_at < REPEAT_AFTER
    has_ended = now - gone_at >= (REPEAT_AFTER if is_return else TOLERANCE)
    return incident._replace(gone_at=gone_at, resolved_at=now if has_ended else incident.resolved_at)
