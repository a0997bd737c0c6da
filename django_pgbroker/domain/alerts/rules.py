"""Decide when a problem raises an alert. Each subject, such as a queue, raises at most one an hour."""

from collections.abc import Collection, Iterable, Iterator
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Any, NamedTuple

#: The minimum time between two alerts about one subject.
REPEAT_AFTER = timedelta(hours=1)

#: A shorter interruption, such as a restart or a rolling deploy, raises no alert.
TOLERANCE = timedelta(minutes=2)

#: A dead letter counts as new for this long.
NEW_FOR = timedelta(hours=24)

#: A job that shutdowns have interrupted this often probably takes longer than a worker's process lives.
MANY_INTERRUPTIONS = 3
INTERRUPTIONS_REMEDY = (
    "Restart workers less often, raise DRAIN_SECONDS, or make the job resumable. With WORKER_IN_PROCESS, remove the "
    "web server's --max-requests, or run `manage.py pgbroker_worker` instead."
)


class AlertKind(StrEnum):
    """The values are stored and used in the settings. A message lists its alerts in this order."""

    NO_WORKERS = "no_workers"
    UNSERVED_QUEUE = "unserved_queue"
    UNKNOWN_TYPE = "unknown_type"
    DEAD_LETTERS = "dead_letters"
    INTERRUPTED_JOBS = "interrupted_jobs"
    OPEN_BREAKER = "open_breaker"
    MISSED_SCHEDULE = "missed_schedule"
    SLOW_QUEUE = "slow_queue"


#: These kinds last until they are resolved. The others are events.
CONDITIONS = frozenset({AlertKind.NO_WORKERS, AlertKind.UNSERVED_QUEUE, AlertKind.UNKNOWN_TYPE, AlertKind.SLOW_QUEUE})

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


def update_alerts(
    stored: Iterable[Alert], found: Iterable[Alert], checked: Collection[str], now: datetime
) -> Iterator[Alert]:
    """Yield the alerts whose state changes. Those to send have ``raised_at`` set to ``now``.

    Args:
        found: The current conditions and the recent events.
        checked: The kinds that were searched for. The others keep their state.
    """
    before = {(each.kind, each.subject): each for each in stored if each.kind in checked}
    after = {key: each._replace(occurred_at=None) if each.kind in CONDITIONS else each for key, each in before.items()}
    for each in found:
        key = (each.kind, each.subject)
        previous = before.get(key, each)
        occurred_at = each.occurred_at or previous.occurred_at or now
        after[key] = each._replace(occurred_at=occurred_at, raised_at=previous.raised_at)
    for key, each in after.items():
        if _is_due(each, now):
            yield each._replace(raised_at=now)
        elif key not in before or each.occurred_at != before[key].occurred_at:
            yield each


def _is_due(alert: Alert, now: datetime) -> bool:
    if alert.occurred_at is None or (alert.kind in _OBSERVED and now - alert.occurred_at < TOLERANCE):
        return False
    return alert.raised_at is None or (alert.raised_at < alert.occurred_at and now - alert.raised_at >= REPEAT_AFTER)
