"""Which schedules a list shows. Read by the command; the admin's filters say the same."""

from dataclasses import dataclass
from enum import StrEnum

from django_pgbroker.domain.errors import InvalidOption, show_value


class ScheduleStanding(StrEnum):
    """How a schedule stands. The first that fits counts."""

    REMOVED = "removed"  # its code does not declare it any more
    DISABLED = "disabled"
    FAILING = "failing"  # its occurrences cannot be made
    LATE = "late"  # due for longer than a scheduler that runs would take
    ENDED = "ended"  # nothing is due any more
    ENABLED = "enabled"


@dataclass(frozen=True)
class ScheduleFilter:
    """Conditions that all must hold; ``None`` is none.

    Args:
        standing: how it stands.
        tenant: whose it is.
        job_type: name of the type of its jobs.
        text: part of its name, in whatever case.

    Raises:
        InvalidOption: there is no such standing.
    """

    standing: str | None = None
    tenant: str | None = None
    job_type: str | None = None
    text: str | None = None

    def __post_init__(self) -> None:
        if self.standing is not None and self.standing not in list(ScheduleStanding):
            known = ", ".join(repr(each.value) for each in ScheduleStanding)
            raise InvalidOption(f"Unknown schedule status {show_value(self.standing)}. Choices are: {known}.")


EVERY_SCHEDULE = ScheduleFilter()
