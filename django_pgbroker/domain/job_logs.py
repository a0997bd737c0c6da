"""The log records and stacks of attempts, their size limits, and which of them are kept."""

from enum import StrEnum
from typing import NamedTuple

from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import FAILURES, JobState

#: An attempt that runs this long has its log saved, even if it succeeds.
LONG_SECONDS = 3

#: An attempt keeps its newest records within these limits. Its stacks are counted separately.
MAX_RECORDS = 500
MAX_CHARACTERS = 100_000

MAX_MESSAGE_LENGTH = 10_000


class StackCause(StrEnum):
    REQUESTED = "requested"
    TIMED_OUT = "timed out"
    ABANDONED = "abandoned"


class LogLine(NamedTuple):
    """A redacted record or stack. ``at`` is epoch seconds, and ``source`` is a logger's name or a ``StackCause``."""

    at: float
    level: str
    source: str
    message: str


class LogUpdate(NamedTuple):
    """The new lines of one attempt by their numbers, and the numbers of the saved lines that no longer fit."""

    claim: ClaimedJob
    is_stack: bool
    lines: dict[int, LogLine]
    dropped: range


def is_log_kept(result: AttemptResult) -> bool:
    """Return whether the attempt failed or was long."""
    has_failed = result.outcome in FAILURES or result.next_state is JobState.DEAD
    return has_failed or result.run_microseconds >= LONG_SECONDS * 1_000_000
