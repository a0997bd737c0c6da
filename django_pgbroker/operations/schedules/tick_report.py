"""The result of a scheduler tick."""

from dataclasses import dataclass, field
from typing import NamedTuple

from django_pgbroker.domain.schedules.misfire import Missed


class FailedSchedule(NamedTuple):
    """A schedule whose occurrences could not be created. ``failures`` counts consecutive failures."""

    id: int
    name: str
    tenant: str
    reason: str
    failures: int


class MissedOccurrences(NamedTuple):
    """Occurrences of a schedule that were not created in time, and whether one run replaces them."""

    name: str
    tenant: str
    missed: Missed
    is_made_up_for: bool


@dataclass
class ScheduleTick:
    """The committed results of one tick.

    Attributes:
        made: The number of jobs and run groups that were created.
        woken_queues: The names of queues with new pending jobs.
        has_more: Whether more occurrences are already due.
    """

    made: int = 0
    woken_queues: set[str] = field(default_factory=set)
    failed: list[FailedSchedule] = field(default_factory=list)
    missed: list[MissedOccurrences] = field(default_factory=list)
    has_more: bool = False
