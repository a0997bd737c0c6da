"""When a definition would be due, before it is stored and after. For the admin's form and the command."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.schedules.recurrence import Occurrence
from django_pgbroker.domain.schedules.schedule_spec import ScheduleSpec, read_schedule
from django_pgbroker.domain.schedules.schedule_words import describe_policies, describe_when
from django_pgbroker.operations.clock import read_clock

#: Instants shown in each direction.
SHOWN_INSTANTS = 10


@dataclass(frozen=True)
class SchedulePreview:
    """When a schedule is due.

    Args:
        words: a sentence.
        policies: names and sentences.
        past: the last instants up to now, in order, whether or not anything was made of them.
        to_come: the next ones.
    """

    words: str
    policies: list[tuple[str, str]]
    past: list[Occurrence]
    to_come: list[Occurrence]


def preview_definition(
    definition: Mapping[str, Any],
    *,
    using: str | None = None,
    count: int = SHOWN_INSTANTS,
    now: datetime | None = None,
) -> SchedulePreview:
    """When a definition is due, by the time of the database. Nothing is stored.

    Args:
        definition: as for ``create_schedule``.
        using: alias of the database; by default ``PGBROKER["DATABASE"]``.
        count: instants in each direction.
        now: counted from this aware time; by default the database's.

    Raises:
        InvalidSchedule: the definition says what cannot be; the error names the word.
        django.db.DatabaseError: as the server answered.
    """
    spec = read_schedule(definition)
    return preview_spec(spec, now or read_clock(using or get_settings().database), count)


def preview_spec(spec: ScheduleSpec, now: datetime, count: int = SHOWN_INSTANTS) -> SchedulePreview:
    """When a schedule is due around ``now``."""
    past, to_come = spec.recurrence.preview(now, count)
    return SchedulePreview(describe_when(spec.recurrence), describe_policies(spec), past, to_come)
