"""``JobFilter``, which selects the jobs of a bulk action. Background actions store it as JSON."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, fields
from datetime import datetime
from itertools import islice
from typing import Any, Self

from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.job_search import MAX_SEARCH_LENGTH, MAX_TERMS, parse_search
from django_pgbroker.domain.names import check_job_type_name, check_queue_name, check_tenant_name, suggest
from django_pgbroker.domain.states import LIVE_STATES, JobState
from django_pgbroker.domain.text import bounded_str
from django_pgbroker.domain.validation import (
    MAX_ID,
    make_fields_plain,
    plain,
    read_fingerprint,
    read_integer,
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
    conditions `error`, `error_class` and `finished_*` apply only to finished jobs. No filter selects a discarded job.

    Attributes:
        states: State names, such as `("dead",)`. The default depends on the action.
        queue: The name of a queue.
        job_type: The name of a job type.
        tenant: The name of a tenant.
        tried: `True` for jobs with at least one attempt, `False` for jobs with none.
        error_class: The name of the exception class, with or without its module.
        error: Text that the error message contains, case-insensitive, up to 200 characters.
        fingerprint: An error group's fingerprint, as 16 hexadecimal digits or an integer. Matches dead letters, or
            with unfinished `states`, jobs whose last failed attempt had this error.
        created_after: Only jobs enqueued at or after this datetime.
        created_before: Only jobs enqueued before this datetime.
        finished_after: Only jobs finished at or after this datetime.
        finished_before: Only jobs finished before this datetime.
        search: A search as in the admin, such as `"campaign=spring"`. Without a time condition, it matches jobs that
            were cancelled or expired over 7 days ago only by ID or whole tag.
        run_group: The ID or name of a run group. Jobs in its nested groups don't match.
        worker: The ID of the worker that has claimed the job, or that attempted it if it has finished.
        prefetched: `True` for jobs that a worker has claimed but not started, `False` for all others.
        overdue: `True` for jobs that are running long after their timeout, `False` for all others.

    Raises:
        InvalidOption: A value is invalid, or the conditions contradict each other.
        InvalidName: A queue, job type or tenant name is invalid.

    Examples:
        ```python
        cancel_jobs(JobFilter(states=("pending", "scheduled"), queue="emails"), actor="ops")
        cancel_jobs(JobFilter(job_type="shop.mail", search="campaign=spring"), actor="ops")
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
    search: str | None = None
    run_group: int | str | None = None
    worker: int | None = None
    prefetched: bool | None = None
    overdue: bool | None = None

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
        for name in ("tried", "prefetched", "overdue"):
            if not isinstance(value := getattr(self, name), bool | None):
                raise InvalidOption(f"{name} must be True, False or None, got {show_value(value)}.")
        for name in ("error_class", "error"):
            read_text(name, getattr(self, name))
        self._check_references()
        if self.search is not None:
            check_search(self.search)
        if self.fingerprint is not None:
            self._check_fingerprint(self.fingerprint)
        for name in _TIMES:
            if getattr(self, name) is not None:
                object.__setattr__(self, name, read_time(name, getattr(self, name)))
        for begin, end in (_TIMES[:2], _TIMES[2:]):
            after, before = getattr(self, begin), getattr(self, end)
            if after is not None and before is not None and after >= before:
                raise InvalidOption(f"{begin} must be earlier than {end}.")

    def _check_references(self) -> None:
        if isinstance(self.run_group, str):
            read_text("run_group", self.run_group)
        for name in ("worker",) if isinstance(self.run_group, str) else ("worker", "run_group"):
            if getattr(self, name) is not None:
                object.__setattr__(self, name, read_integer(name, getattr(self, name), 1, MAX_ID))

    def _check_fingerprint(self, fingerprint: str | int) -> None:
        object.__setattr__(self, "fingerprint", write_fingerprint(read_fingerprint(fingerprint)))
        if not (self.chosen_states <= LIVE_STATES or self.chosen_states == {JobState.DEAD}):
            raise InvalidOption("fingerprint matches either dead letters or unfinished jobs. Change or omit states.")

    @property
    def chosen_states(self) -> frozenset[JobState]:
        """The values of `states` as a set of `JobState` members."""
        return frozenset(read_state(label) for label in self.states)

    @property
    def is_about_the_end(self) -> bool:
        """Whether the filter has a condition that only finished jobs can match."""
        is_dead = self.fingerprint and not self.chosen_states & LIVE_STATES
        return any((self.error_class, self.error, is_dead, self.finished_after, self.finished_before))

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


def check_search(text: object) -> None:
    """Raise ``InvalidOption`` unless the text can be searched for."""
    if not (isinstance(text, str) and len(text) <= MAX_SEARCH_LENGTH and 0 < len(parse_search(text)) <= MAX_TERMS):
        raise InvalidOption(
            f"A search must have 1 to {MAX_TERMS} words and at most {MAX_SEARCH_LENGTH:,} characters, got "
            f"{show_value(text)}. Put a phrase in quotes."
        )
    if any(not (term.key or term.value.strip()) for term in parse_search(text)):
        raise InvalidOption(f"An empty phrase would match every job. Remove it from the search {show_value(text)}.")
    if any(char == "\x00" or "\ud800" <= char <= "\udfff" for char in text):
        raise InvalidOption(f"A search cannot contain NUL characters or invalid Unicode, got {show_value(text)}.")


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
