"""What the policies of schedules are called in the choices of the form."""

from django_pgbroker.domain.schedules.cron import DayRule
from django_pgbroker.domain.schedules.misfire import MisfirePolicy
from django_pgbroker.domain.schedules.overlap import Overlap
from django_pgbroker.domain.schedules.wall_time import MissingTime, RepeatedTime

MISSING = {
    MissingTime.NEXT_VALID: "runs when the clock has jumped",
    MissingTime.SKIP: "does not run",
}
REPEATED = {
    RepeatedTime.FIRST: "runs the first time",
    RepeatedTime.SECOND: "runs the second time",
    RepeatedTime.BOTH: "runs both times",
}
DAY_RULES = {
    DayRule.EITHER: "a day that fits one of them",
    DayRule.BOTH: "a day that fits both",
}
MISFIRES = {
    MisfirePolicy.RUN_ONCE: "one run stands for all, and is told which",
    MisfirePolicy.SKIP: "none of them runs",
    MisfirePolicy.CATCH_UP: "the latest of them run, each",
}
OVERLAPS = {
    Overlap.ALLOW: "it runs beside it",
    Overlap.SKIP: "it is skipped",
    Overlap.QUEUE_BEHIND: "it waits until that has ended",
    Overlap.CANCEL_PREVIOUS: "that is cancelled, and it waits until it has ended",
}
