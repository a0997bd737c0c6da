"""The progress that a handler reports with ``ctx.progress()``."""

import math
from typing import NamedTuple

from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.payload import sanitise_text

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
        """A number from 0 to 100, or `None` if the total is unknown."""
        if self.total is None:
            return None
        return 100.0 if self.done >= self.total else min(100.0 * (self.done / self.total), 100.0)


class ProgressReport(NamedTuple):
    """The latest progress of a claimed job. ``None`` only marks the job as having rows to clean up."""

    job_id: int
    lease_token: int
    progress: Progress | None


def make_progress(done: object, total: object = None, stage: object = None) -> Progress:
    """Validate the arguments of ``ctx.progress()``, or raise ``InvalidOption``.

    ``done`` may exceed ``total``. ``stage`` is escaped and truncated so that PostgreSQL can store it.
    """
    if stage is not None and not isinstance(stage, str):
        raise InvalidOption(f"progress(): stage must be a string or None, got {show_value(stage)}.")
    total_units = None if total is None else _read_number("total", total)
    if total_units == 0:
        raise InvalidOption("progress(): total must be greater than 0, got 0. Use None if the total is unknown.")
    return Progress(_read_number("done", done), total_units, stage and sanitise_text(stage, STAGE_LIMIT))


def _read_number(name: str, value: object) -> float:
    try:
        number = math.nan if isinstance(value, bool | str | bytes) else float(value)  # type: ignore[arg-type]
    except (TypeError, ValueError, OverflowError):
        number = math.nan
    if not (math.isfinite(number) and number >= 0):
        raise InvalidOption(f"progress(): {name} must be a finite, non-negative number, got {show_value(value)}.")
    return number
