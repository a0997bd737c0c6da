"""The database clock as an expression."""

from datetime import timedelta

from django.db.models import Func

from django_pgbroker.models.fields import UTCDateTimeField


class Clock(Func):
    """``pgbroker.clock()``: the start time of the current statement, which the test utilities can shift."""

    function = "pgbroker.clock"
    arity = 0
    output_field = UTCDateTimeField()


def ago(duration: timedelta) -> Func:
    """Return a time before the database's clock, as a subquery, which is evaluated once instead of once per row."""
    return Func(Clock() - duration, template="(SELECT %(expressions)s)", output_field=UTCDateTimeField())
