"""Decide what happens to an enqueue whose unique or debounce key is held by another job."""

from enum import Enum, auto
from math import inf
from typing import NamedTuple

from django_pgbroker.domain.limits.deduplication import KeyRule

#: Start times that differ by fewer seconds count as the same.
_TOLERANCE = 1.0


class MergeOptions(NamedTuple):
    """The options of a job or an enqueue. Times are in seconds from now, and ``retry`` is its stored policy."""

    queue: str
    priority: int
    max_attempts: int
    timeout: int
    retry: object
    created_by: str | None
    starts_in: float
    expires_in: float = inf
    deadline_in: float = inf


class KeyHolder(NamedTuple):
    """An unfinished job that holds a key.

    Args:
        age: The seconds since it was enqueued.
        has_started: Whether its handler has ever been called, or is about to be.
        is_followed: Whether a job of another type comes after it in its sequence.
        is_overlap_target: Whether it is waiting, and its schedule would cancel it at the next occurrence.
    """

    job_type: str
    version: int
    terms: MergeOptions
    age: float = 0
    is_running: bool = False
    has_started: bool = False
    is_cancelled: bool = False
    is_followed: bool = False
    is_overlap_target: bool = False

    @property
    def can_run(self) -> bool:
        return not self.is_cancelled and (self.terms.deadline_in if self.is_running else self.terms.expires_in) > 0

    def is_enough_for(self, requested: MergeOptions) -> bool:
        """Return whether this job can stand in for a new call. The deadline of a running job cannot be extended."""
        has_less_time = self.is_running and self.terms.deadline_in + self.age + _TOLERANCE < requested.deadline_in
        return self.can_run and not (self.is_followed or has_less_time)


class Merge(Enum):
    """The action to take for the newer enqueue."""

    #: It returns the existing job.
    DUPLICATE = auto()
    #: The existing job gets its arguments and options.
    REPLACE = auto()
    #: A new job takes the key, and starts after the existing job and the key's period have ended.
    FOLLOW = auto()
    #: A new job takes the key.
    NEW = auto()
    #: A new job leaves the key to the existing one, because it expires before it can start.
    WITHOUT_KEY = auto()


def decide_merge(rule: KeyRule, requested: MergeOptions, holder: KeyHolder | None, *, is_own: bool = False) -> Merge:
    """Return the result for a call with the options ``requested``.

    Args:
        holder: ``None`` for a finished job whose period has not ended.
        is_own: Whether the call comes from the holder's own handler.
    """
    if rule.wait is not None:
        # A stream of repeats could otherwise keep the row locked after max_wait, and keep workers away.
        max_wait = inf if rule.max_wait is None else rule.max_wait
        if holder is None or not _is_replaceable(holder) or holder.age >= max_wait:
            return Merge.NEW
    elif holder is not None and not holder.can_run:
        return Merge.FOLLOW if holder.is_running else Merge.NEW
    if rule.on_conflict in ("raise", "skip"):
        return Merge.DUPLICATE
    if rule.on_conflict == "ignore":
        # A job's own call without a delay is probably a side effect such as post_save, which would repeat forever.
        is_next_run = is_own and requested.starts_in > 0
        return Merge.FOLLOW if is_next_run or (holder and not holder.is_enough_for(requested)) else Merge.DUPLICATE
    if requested.expires_in <= requested.starts_in:
        return Merge.WITHOUT_KEY
    return Merge.REPLACE if holder and _is_replaceable(holder) else Merge.FOLLOW


def _is_replaceable(holder: KeyHolder) -> bool:
    return holder.can_run and not (holder.has_started or holder.is_followed)


def asks_nothing_new(requested: MergeOptions, holder: KeyHolder | None) -> bool:
    """Return whether a job that has started can stand in for a call with the same arguments."""
    is_fit = holder is None or (holder.is_enough_for(requested) and not list_ignored(requested, holder))
    return is_fit and requested.starts_in == 0


def needs_more_time(requested: MergeOptions, holder: KeyHolder) -> bool:
    """Return whether a waiting job could expire although its duplicate would not."""
    terms = holder.terms
    return not holder.is_running and (
        terms.expires_in < requested.expires_in or terms.deadline_in < requested.deadline_in
    )


def list_ignored(requested: MergeOptions, holder: KeyHolder) -> list[str]:
    """Return the options of a duplicate that the existing job doesn't have."""
    terms = holder.terms
    names = ("queue", "priority", "max_attempts", "timeout", "retry")
    ignored = [name for name in names if getattr(requested, name) != getattr(terms, name)]
    is_late = not holder.has_started and terms.starts_in > requested.starts_in + _TOLERANCE
    # Repeating a call with the same delay asks for nothing new.
    is_early = requested.starts_in > terms.starts_in + holder.age + _TOLERANCE
    return [*ignored, "start time"] if is_late or is_early else ignored
