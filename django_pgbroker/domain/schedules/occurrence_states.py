"""The stored states and causes of schedule occurrences."""

from django_pgbroker.domain.states import LabelledEnum


class OccurrenceState(LabelledEnum):
    """The state of an occurrence.

    ``MADE``: its job or run group was created. ``MISSED``: it was too late and the misfire policy dropped it; one row
    covers all occurrences that were missed together. ``SKIPPED``: the previous run had not finished.
    """

    MADE = 0
    MISSED = 1
    SKIPPED = 2


class Cause(LabelledEnum):
    """Why an occurrence was created. ``MISFIRE`` means that the misfire policy created it late."""

    DUE = 0
    MISFIRE = 1
    MANUAL = 2
    BACKFILL = 3
