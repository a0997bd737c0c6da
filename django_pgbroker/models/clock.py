"""The database clock as an expression, for column defaults."""

from django.db.models import Func

from django_pgbroker.models.fields import UTCDateTimeField


class Clock(Func):
    """``pgbroker.clock()``: the start time of the current statement, which the test utilities can shift."""

    function = "pgbroker.clock"
    arity = 0
    output_field = UTCDateTimeField()
