"""What one tick of the scheduler tells of what it did. Made by ``scheduling``, told by its duty."""

from dataclasses import dataclass, field
from typing import NamedTuple

from django_pgbroker.domain.schedules.misfire import Missed


class FailedSchedule(NamedTuple):
    """A schedule whose occurrences could not be made.

    Args:
        id: of the schedule.
        name: of the schedule.
        tenant: whose it is.
        reason: what was wrong.
        failures: how often in a row by now.
    """

    id: int
    name: str
    tenant: str
    reason: str
    failures: int


class MissedOccurrences(NamedTuple):
    """Occurrences of a schedule that nobody made in time.

    Args:
        name: of the schedule.
        tenant: whose it is.
        missed: which.
        is_made_up_for: whether a run stands for them.
    """

    name: str
    tenant: str
    missed: Missed
    is_made_up_for: bool


@dataclass
class ScheduleTick:
    """What one tick did; all of it is committed.

    Args:
        made: jobs and run groups of occurrences.
        woken_queues: names of queues with new pending jobs.
        failed: schedules whose occurrences could not be made.
        missed: what was missed.
        has_more: whether more is due already.
    """

    made: int = 0
    woken_queues: set[str] = field(default_factory=set)
    failed: list[FailedSchedule] = field(default_factory=list)
    missed: list[MissedOccurrences] = field(default_factory=list)
    has_more: bool = False
