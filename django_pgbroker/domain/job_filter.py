"""``JobFilter``, which selects the jobs of a bulk action. Background actions store it as JSON."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, fields
from datetime import datetime
from itertools import islice
from typing import Any, Self

from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.names import check_job_type_name, check_queue_name, check_tenant_name, suggest
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.text import bounded_str
from django_pgbroker.domain.validation import (
    make_fields_plain,
    plain,
    read_fingerprint,
    read_text,
    read_time,
    write_fingerprint,
)

_TIMES = ("created_after", "created_before", "finished_after", "finished_before")
_MAX_STATES = 100


@dataclass(frozen=True)
class JobFilter:
    """Select jobs for a bulk action such as `cancel_jobs()` or `redrive_jobs()`.

    A job must match every condition you set. Actions reject an empty filter, so set `states` to select all jobs. The
    error and `finished_*` conditions apply only to finished jobs.

    Attributes:
        states: State names, such as `("dead",)`. The default depends on the action.
        queue: The name of a queue.
        job_type: The name of a job type.
        tenant: The name of a tenant.
        tried: `True` for jobs with at least one attempt, `False` for jobs with none.
        error_class: The name of the exception class, with or without its module.
        error: Text that the error message contains, case-insensitive, up to 200 characters.
        fingerprint: An error group's fingerprint, as 16 hexadecimal digits or an integer. Matches only dead letters.
        created_after: Only jobs enqueued at or after this datetime.
        created_before: Only jobs enqueued before this datetime.
        finished_after: Only jobs finished at or after this datetime.
        finished_before: Only jobs finished before this datetime.

    Raises:
        InvalidOption: A value is invalid, or the conditions contradict each other.
        InvalidName: A queue, job type or tenant name is invalid.

    Examples:
        ```python
        cancel_jobs(JobFilter(states=("pending", "scheduled"), queue="emails"), actor="ops")
        ```
    """

    states: tuple[str, ...] = ()
    queue: str | None = None
    job_type: str | None = None
    tenant: str | None = None
    tried: bool | None = None
    error_class: str | None = None
    error: str | None = None
    fingerprint: str | int | None = None
    created_after: datetime | None = None
    created_before: datetime | None = None
    finished_after: datetime | None = None
    finished_before: datetime | None = None

    def __post_init__(self) -> None:
        make_fields_plain(self)
        object.__setattr__(self, "states", _read_states(self.states))
        self.chosen_states  # noqa: B018 - raises for an unknown state
        for name, check in (
            ("queue", check_queue_name),
            ("job_type", check_job_type_name),
            ("tenant", check_tenant_name),
        ):
            if getattr(self, name) is not None:
                check(getattr(self, name))
        if not isinstance(self.tried, bool | None):
            raise InvalidOption(f"tried must be True, False or None, got {show_value(self.tried)}.")
        for name in ("error_class", "error"):
            read_text(name, getattr(self, name))
        if self.fingerprint is not None:
            self._check_fingerprint(self.fingerprint)
        for name in _TIMES:
            if getattr(self, name) is not None:
                object.__setattr__(self, name, read_time(name, getattr(self, name)))
        for begin, end in (_TIMES[:2], _TIMES[2:]):
            after, before = getattr(self, begin), getattr(self, end)
            if after is not None and before is not None and after >= before:
                raise InvalidOption(f"{begin} must be earlier than {end}.")

    def _check_fingerprint(self, fingerprint: str | int) -> None:
        object.__setattr__(self, "fingerprint", write_fingerprint(read_fingerprint(fingerprint)))
        if self.chosen_states - {JobState.DEAD}:
            raise InvalidOption("fingerprint only matches dead letters. Omit states or use states=('dead',).")

    @property
    def chosen_states(self) -> frozenset[JobState]:
        """The values of `states` as a set of `JobState` members."""
        return frozenset(read_state(label) for label in self.states)

    @property
    def is_about_the_end(self) -> bool:
        """Whether the filter has a condition that only finished jobs can match."""
        return any((self.error_class, self.error, self.fingerprint, self.finished_after, self.finished_before))

    def as_json(self) -> dict[str, Any]:
        """Return the conditions as a JSON-serializable dict."""
        given = {each.name: getattr(self, each.name) for each in fields(self)}
        return {
            name: value.isoformat() if isinstance(value, datetime) else list(value) if name == "states" else value
            for name, value in given.items()
            if value not in (None, ())
        }

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Self:
        """Create a filter from a dict returned by `as_json()`.

        Raises:
            InvalidOption: A key or value is invalid.
        """
        known = [each.name for each in fields(cls)]
        for name in value:
            if name not in known:
                raise InvalidOption(f"Unknown filter {show_value(name)}. {suggest(name, known)}".rstrip())
        times = {name: datetime.fromisoformat(value[name]) for name in _TIMES if name in value}
        return cls(**{**value, **times})


def _read_states(given: object) -> tuple[str, ...]:
    is_iterable = isinstance(given, Iterable) and not (isinstance(given, str) and given)
    states = tuple(map(plain, islice(given, _MAX_STATES + 1))) if is_iterable else None  # type: ignore[call-overload]
    if states is None or len(states) > _MAX_STATES:
        raise InvalidOption(f"states must be a list of state names, such as ['dead'], got {show_value(given)}.")
    return states


def read_state(label: str) -> JobState:
    """Return the job state with this name, or raise ``InvalidOption``."""
    labels = {state.label: state for state in JobState}
    if not isinstance(label, str) or label not in labels:
        raise InvalidOption(f"Unknown job state {show_value(label)}. {suggest(bounded_str(label), labels)}")
    return labels[label]
