"""The further words that ``cron()``, ``every()`` and ``once()`` take, for editors and type checkers."""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, TypedDict


class ScheduleWords(TypedDict, total=False):
    """The other keyword arguments of ``cron()``, ``every()`` and ``once()``. See docs/reference/schedules.md.

    Durations are timedeltas or whole seconds, and times are aware datetimes.
    """

    arguments: Mapping[str, Any]
    queue: str
    priority: int | str
    max_attempts: int
    timeout: timedelta | int
    expires: timedelta | int
    deadline: timedelta | int
    tags: Sequence[str]
    has_seconds: bool
    day_rule: str
    missing: str
    repeated: str
    anchor: datetime
    start: datetime
    end: datetime
    jitter: timedelta | int
    misfire: str
    grace: timedelta | int
    catch_up_count: int
    catch_up_window: timedelta | int
    overlap: str
