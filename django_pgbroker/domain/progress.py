"""The progress that a handler reports with ``ctx.progress()``."""

import math
import sys
from contextlib import suppress
from typing import Any, NamedTuple

from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.text import bounded_str

STAGE_LIMIT = 200


class Progress(NamedTuple):
    """The progress of a job, returned by `JobHandle.progress()`.

    Attributes:
        done: The number of units finished.
        total: The total number of units, or `None` if it is unknown.
        stage: A description of the current stage, or `None`.
    """

    done: float
    total: float | None = None
    stage: str | None = None

    @property
    def percent(self) -> float | None:
        """A number from 0 to 100, or `None` if the total is unknown. A total of 0 is 100%."""
        if self.total is None:
            return None
        return 100.0 if self.done >= self.total else min(100.0 * (self.done / self.total), 100.0)


class Position(NamedTuple):
    """Where a handler is.

    Args:
        step: The name of the open step, or an empty string.
        checkpoint: Changes wherever a later attempt could resume: when the step is entered, and when a cursor is saved.
    """

    step: str
    checkpoint: object


class ProgressReport(NamedTuple):
    """The latest progress of a claimed job. ``None`` only marks the job as having rows to clean up."""

    job_id: int
    lease_token: int
    progress: Progress | None


def make_progress(done: object, total: object = None, stage: object = None) -> Progress:
    """Return the progress for the arguments of ``ctx.progress()``.

    A wrong type raises ``InvalidOption``. No number does, because numbers depend on a job's data: a sum of no rows is
    ``None``, and an unknown size is often -1. ``stage`` is escaped and truncated so that PostgreSQL can store it.
    """
    done_units, total_units = _read_number("done", done), _read_number("total", total)
    return Progress(
        min(done_units, sys.float_info.max) if done_units > 0 else 0.0,
        total_units if 0 <= total_units < math.inf else None,
        None if stage is None else sanitise_text(stage if isinstance(stage, str) else bounded_str(stage), STAGE_LIMIT),
    )


def _read_number(name: str, value: Any) -> float:
    if value is None:
        return math.nan
    with suppress(TypeError):
        if not isinstance(value, bool | str | bytes):
            try:
                return float(value)
            except OverflowError:
                return math.inf if value > 0 else -math.inf
            except ValueError:  # A signaling NaN.
                return math.nan
    raise InvalidOption(
        f"progress(): {name} must be a number, got {show_value(value)}. Call it as progress(done, total, stage='text')."
    )
