"""A run group that every occurrence of a schedule makes anew: jobs by name, and which of them wait for which."""

from collections.abc import Mapping
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter
from typing import Any

from django_pgbroker.domain.errors import InvalidSchedule, PgbrokerError, show_value
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.options import MAX_TEXT_LENGTH, read_required_text
from django_pgbroker.domain.plain import plain
from django_pgbroker.domain.schedules.job_plan import JOB_WORDS, JobPlan, read_job
from django_pgbroker.domain.workflows.completion import Completion, at_least, read_completion, share
from django_pgbroker.domain.workflows.dependencies import read_policy
from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy

#: The maximum number of jobs in a template.
MAX_JOBS = 200

_FIELD = "run_group"
_OWN_WORDS = ("jobs", "completion", "on_completed", "on_failed", "on_ended")
_CALLBACKS = _OWN_WORDS[2:]
_JOB_WORDS = (*JOB_WORDS, "depends_on", "on_failure")


@dataclass(frozen=True)
class TemplateJob:
    """A member of a run group template.

    Args:
        name: The job's name within the run group.
        depends_on: The names of other members, which come earlier in the template.
        on_failure: ``cancel``, ``release`` or ``hold``, for when a dependency doesn't complete.
    """

    name: str
    job: JobPlan
    depends_on: tuple[str, ...] = ()
    on_failure: str = "cancel"


@dataclass(frozen=True)
class GroupTemplate:
    """The run group that each occurrence creates. Members only depend on each other, never on another occurrence.

    Args:
        jobs: The members, each after its dependencies.
        callbacks: The jobs for ``on_completed``, ``on_failed`` and ``on_ended``.
    """

    jobs: tuple[TemplateJob, ...]
    completion: Completion
    callbacks: Mapping[str, JobPlan]

    def as_json(self) -> dict[str, Any]:
        """Return the JSON values that ``read_template()`` accepts."""
        written: dict[str, Any] = {"jobs": {each.name: _write_member(each) for each in self.jobs}}
        if self.completion.policy is not CompletionPolicy.ALL:
            written["completion"] = _write_completion(self.completion)
        return written | {name: each.as_json() for name, each in self.callbacks.items()}


def read_template(given: object) -> GroupTemplate:
    """Validate a schedule's ``run_group`` option, or raise ``InvalidSchedule``.

    ``jobs`` maps names to job definitions, which can also have ``depends_on`` and ``on_failure``. The other keys are
    ``completion`` and the job definitions ``on_completed``, ``on_failed`` and ``on_ended``.
    """
    words = _read_words("", given, _OWN_WORDS)
    jobs = words.get("jobs")
    if not isinstance(jobs, Mapping) or not jobs:
        raise InvalidSchedule(
            _FIELD, "The run group has no jobs. Set 'jobs' to a dict that maps names to job definitions."
        )
    if len(jobs) > MAX_JOBS:
        raise InvalidSchedule(
            _FIELD,
            f"The run group has {len(jobs):,} jobs, but the limit is {MAX_JOBS}. Enqueue additional jobs from a "
            "handler.",
        )
    members = {each.name: each for each in (_read_member(name, value) for name, value in jobs.items())}
    return GroupTemplate(
        _put_in_order(members),
        _read_completion(words.get("completion", "all")),
        {name: _read_plan(name, words[name]) for name in _CALLBACKS if words.get(name) is not None},
    )


def _read_member(name: object, given: object) -> TemplateJob:
    try:
        named = read_required_text("The job name", name)
    except PgbrokerError as error:
        raise InvalidSchedule(_FIELD, str(error)) from None
    words = _read_words(f"Job {named!r}: ", given, _JOB_WORDS)
    depends_on = words.pop("depends_on", None) or ()
    several = [depends_on] if isinstance(depends_on, str) else depends_on
    if not isinstance(several, list | tuple) or not all(isinstance(each, str) for each in several):
        raise InvalidSchedule(
            _FIELD,
            f"Job {named!r}: depends_on must contain names of jobs in this run group, got {show_value(depends_on)}.",
        )
    try:
        on_failure = read_policy(words.pop("on_failure", "cancel")).label
    except PgbrokerError as error:
        raise InvalidSchedule(_FIELD, f"Job {named!r}: {error}") from None
    return TemplateJob(named, _read_plan(named, words), tuple(dict.fromkeys(map(plain, several))), on_failure)


def _read_plan(name: str, given: object) -> JobPlan:
    words = _read_words(f"Job {name!r}: ", given, JOB_WORDS)
    try:
        return read_job(words)
    except PgbrokerError as error:
        raise InvalidSchedule(_FIELD, f"Job {name!r}: {error}") from None


def _read_words(place: str, given: object, known: tuple[str, ...]) -> dict[str, Any]:
    if not isinstance(given, Mapping):
        raise InvalidSchedule(_FIELD, f"{place}Expected a dict, got {show_value(given)}.")
    for word in given:
        if word not in known:
            hint = suggest(show_value(word).strip("'"), known) or f"Choices are: {', '.join(map(repr, known))}."
            raise InvalidSchedule(_FIELD, f"{place}Unknown option {show_value(word)}. {hint}")
    return {word: plain(value) for word, value in given.items()}


def _put_in_order(members: Mapping[str, TemplateJob]) -> tuple[TemplateJob, ...]:
    for each in members.values():
        for other in each.depends_on:
            if other not in members:
                hint = suggest(other[:MAX_TEXT_LENGTH], members)
                raise InvalidSchedule(
                    _FIELD,
                    f"Job {each.name!r} depends on {show_value(other)}, which is not in this run group. "
                    f"{hint}".rstrip(),
                )
    try:
        # Sort by name, because the database doesn't keep the order of keys and a stored template must compare equal.
        order = list(TopologicalSorter({name: members[name].depends_on for name in sorted(members)}).static_order())
    except CycleError as error:
        circle = " -> ".join(error.args[1])
        raise InvalidSchedule(
            _FIELD, f"The jobs have a circular dependency: {circle}. Remove one of these dependencies."
        ) from None
    return tuple(members[name] for name in order)


def _read_completion(given: object) -> Completion:
    """Validate ``completion``, including its stored forms ``{"at_least": 3}`` and ``{"share": 0.8}``."""
    try:
        match given:
            case {"at_least": count, **rest} if not rest:
                return at_least(count)
            case {"share": part, **rest} if not rest:
                return share(part)
        return read_completion(given)
    except PgbrokerError as error:
        raise InvalidSchedule(_FIELD, str(error)) from None


def _write_completion(completion: Completion) -> object:
    if completion.threshold is None:
        return completion.policy.name.lower()
    return {completion.policy.name.lower(): completion.threshold}


def _write_member(member: TemplateJob) -> dict[str, Any]:
    written = member.job.as_json()
    if member.depends_on:
        written["depends_on"] = list(member.depends_on)
    if member.on_failure != "cancel":
        written["on_failure"] = member.on_failure
    return written
