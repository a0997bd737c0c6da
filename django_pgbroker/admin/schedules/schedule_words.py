"""What the policies of schedules are called in the choices of the form."""

from django.utils.translation import gettext_lazy as _

from django_pgbroker.domain.schedules.cron import DayRule
from django_pgbroker.domain.schedules.misfire import MisfirePolicy
from django_pgbroker.domain.schedules.overlap import Overlap
from django_pgbroker.domain.schedules.wall_time import MissingTime, RepeatedTime

MISSING = {
    MissingTime.NEXT_VALID: _("Run after the clock change"),
    MissingTime.SKIP: _("Do not run"),
}
REPEATED = {
    RepeatedTime.FIRST: _("Run the first time"),
    RepeatedTime.SECOND: _("Run the second time"),
    RepeatedTime.BOTH: _("Run both times"),
}
DAY_RULES = {
    DayRule.EITHER: _("Run when either matches"),
    DayRule.BOTH: _("Run when both match"),
}
MISFIRES = {
    MisfirePolicy.RUN_ONCE: _("Run once for all missed occurrences"),
    MisfirePolicy.SKIP: _("Skip missed occurrences"),
    MisfirePolicy.CATCH_UP: _("Catch up on the latest occurrences"),
}
OVERLAPS = {
    Overlap.ALLOW: _("Run concurrently"),
    Overlap.SKIP: _("Skip the new run"),
    Overlap.QUEUE_BEHIND: _("Wait for the previous run"),
    Overlap.CANCEL_PREVIOUS: _("Cancel the previous run and wait for it to stop"),
}
