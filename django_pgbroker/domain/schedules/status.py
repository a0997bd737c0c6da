"""The status of a schedule, and the filter for listing schedules."""

from dataclasses import dataclass
from enum import StrEnum

from django_pgbroker.domain.errors import InvalidOption, show_value


class ScheduleStatus(StrEnum):
    """The status of a schedule. The first one that applies is used."""

    REMOVED = "removed"  # It is no longer declared in code.
    DISABLED = "disabled"
    FAILING = "failing"  # Its occurrences can't be created.
    LATE = "late"  # It has been due for longer than a running scheduler would take.
    ENDED = "ended"  # It has no more occurrences.
    ENABLED = "enabled"


@dataclass(frozen=True)
class ScheduleFilter:
    """Selects the schedules that match every condition. ``text`` is a case-insensitive part of the name."""

    status: str | None = None
    tenant: str | None = None
    job_type: str | None = None
    text: str | None = None

    def __post_init__(self) -> None:
        if self.status is not None and self.status not in list(ScheduleStatus):
            known = ", ".join(repr(each.value) for each in ScheduleStatus)
            raise InvalidOption(f"Unknown schedule status {show_value(self.status)}. Choices are: {known}.")


EVERY_SCHEDULE = ScheduleFilter()
