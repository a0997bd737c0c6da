"""The target that each occurrence of a schedule enqueues: a single job, or a run group from a template."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from typing import Any

from django_pgbroker.domain.errors import InvalidOption, InvalidSchedule, PgbrokerError, show_value
from django_pgbroker.domain.names import INTERNAL_JOB_TYPES, check_job_type_name, check_queue_name, suggest
from django_pgbroker.domain.options import JobOptions, describe_unknown, read_tags
from django_pgbroker.domain.payload import (
    DEFAULT_LIMIT_BYTES,
    ENCRYPTED_KEY,
    TYPES_KEY,
    count_bytes,
    dump_json,
    encode_arguments,
)
from django_pgbroker.domain.typed.serialization import encode, list_ordered, with_order, without_order
from django_pgbroker.domain.validation import MAX_TEXT_LENGTH, plain, read_integer, read_required_text, read_seconds
from django_pgbroker.domain.workflows.completion import Completion, at_least, read_completion, share
from django_pgbroker.domain.workflows.dependencies import read_failure_policy
from django_pgbroker.domain.workflows.dependency_states import CompletionPolicy

#: The options that are durations in whole seconds.
_DURATIONS = ("timeout", "expires", "deadline")

#: The keys of a job definition.
JOB_OPTIONS = ("job", "arguments", "queue", "priority", "max_attempts", *_DURATIONS, "tags")

MAX_JOB_SECONDS = 366 * 86_400
MAX_ATTEMPTS = 1_000

#: The maximum number of jobs in a run group template.
MAX_JOBS = 200

_GROUP_FIELD = "run_group"
_GROUP_OPTIONS = ("jobs", "completion", "on_completed", "on_failed", "on_ended")
_CALLBACKS = _GROUP_OPTIONS[2:]
_MEMBER_OPTIONS = (*JOB_OPTIONS, "depends_on", "on_failure")


@dataclass(frozen=True)
class JobPlan:
    """The job that a schedule enqueues at each occurrence.

    Args:
        job: The name of the job type.
        queue, priority, max_attempts: ``None`` uses the job type's value at the time the job is created.
        timeout, expires, deadline: In seconds. The last two count from the job's creation.
    """

    job: str
    arguments: Mapping[str, Any] = field(repr=False)
    queue: str | None = None
    priority: int | str | None = None
    max_attempts: int | None = None
    timeout: int | None = None
    expires: int | None = None
    deadline: int | None = None
    tags: list[str] | None = None

    def as_json(self) -> dict[str, Any]:
        """Return the JSON values that ``read_job()`` accepts."""
        data = {option: getattr(self, option) for option in JOB_OPTIONS}
        return {option: value for option, value in data.items() if value is not None and value != {}}

    def options(self, **extra: Any) -> JobOptions:
        """Return the options to enqueue the job with, together with those in ``extra``."""
        names = ("queue", "priority", "max_attempts", *_DURATIONS, "tags")
        return JobOptions(**{option: getattr(self, option) for option in names}, **extra)


def read_job(given: Mapping[str, Any]) -> JobPlan:
    """Validate a job definition. The job type doesn't have to be registered.

    Raises:
        InvalidOption, InvalidName, InvalidPayload: An option is missing, unknown or invalid.
    """
    for option in given:
        if option not in JOB_OPTIONS:
            raise InvalidOption(describe_unknown(str(option), JOB_OPTIONS))
    if given.get("job") is None:
        raise InvalidOption("job is required. Set it to the name of a job type.")
    values = {option: value for option, value in given.items() if value is not None}
    values["job"] = check_job_type_name(values["job"])
    if values["job"] in INTERNAL_JOB_TYPES:
        raise InvalidOption(
            f"Job type {values['job']!r} is internal and cannot be scheduled. Use one of your project's job types."
        )
    values["arguments"] = _read_arguments(values.get("arguments", {}))
    if "queue" in values:
        values["queue"] = check_queue_name(values["queue"])
    if "priority" in values:
        values["priority"] = _read_priority(values["priority"])
    if "max_attempts" in values:
        values["max_attempts"] = read_integer("max_attempts", values["max_attempts"], 1, MAX_ATTEMPTS)
    for option in _DURATIONS:
        if option in values:
            values[option] = read_seconds(option, values[option], 1, MAX_JOB_SECONDS)
    if "tags" in values:
        values["tags"] = list(read_tags(values["tags"])) or None
    return JobPlan(**values)


def _read_priority(given: object) -> int | str:
    """Validate a number or the name of a level. The level doesn't have to be in the settings yet."""
    if isinstance(given, str):
        return read_required_text("priority", given)
    return read_integer("priority", given, -100, 100)


def _read_arguments(given: object) -> dict[str, Any]:
    """Return the arguments as they will be read back from the database."""
    if not isinstance(given, Mapping):
        raise InvalidOption(f"arguments must be a dict of the handler's arguments, got {type(given).__name__}.")
    if TYPES_KEY in given or ENCRYPTED_KEY in given:  # They are already in the stored form.
        text = encode_arguments(without_order(dict(given)))
    else:
        text = encode(dict(given), "arguments", DEFAULT_LIMIT_BYTES)
    return with_order(json.loads(text), list_ordered(given))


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
        data: dict[str, Any] = {"jobs": {each.name: _write_member(each) for each in self.jobs}}
        if self.completion.policy is not CompletionPolicy.ALL:
            data["completion"] = _write_completion(self.completion)
        return data | {name: each.as_json() for name, each in self.callbacks.items()}


def read_template(given: object) -> GroupTemplate:
    """Validate a schedule's ``run_group`` option, or raise ``InvalidSchedule``.

    ``jobs`` maps names to job definitions, which can also have ``depends_on`` and ``on_failure``. The other keys are
    ``completion`` and the job definitions ``on_completed``, ``on_failed`` and ``on_ended``.
    """
    options = _read_options("", given, _GROUP_OPTIONS)
    jobs = options.get("jobs")
    if not isinstance(jobs, Mapping) or not jobs:
        raise InvalidSchedule(
            _GROUP_FIELD, "The run group has no jobs. Set 'jobs' to a dict that maps names to job definitions."
        )
    if len(jobs) > MAX_JOBS:
        raise InvalidSchedule(
            _GROUP_FIELD,
            f"The run group has {len(jobs):,} jobs, but the limit is {MAX_JOBS}. Enqueue additional jobs from a "
            "handler.",
        )
    members, size = {}, 0
    for name, value in jobs.items():
        member = _read_member(name, value)
        members[member.name] = member
        size += count_bytes(dump_json(dict(member.job.arguments)))
        if size > DEFAULT_LIMIT_BYTES:
            raise InvalidSchedule(
                _GROUP_FIELD,
                f"The arguments of the run group's jobs can have at most {DEFAULT_LIMIT_BYTES:,} bytes together. Store "
                "the data elsewhere and pass a reference to it.",
            )
    return GroupTemplate(
        _sort_by_dependencies(members),
        _read_completion(options.get("completion", "all")),
        {name: _read_plan(name, options[name]) for name in _CALLBACKS if options.get(name) is not None},
    )


def _read_member(name: object, given: object) -> TemplateJob:
    try:
        member = read_required_text("The job name", name)
    except PgbrokerError as error:
        raise InvalidSchedule(_GROUP_FIELD, str(error)) from None
    options = _read_options(f"Job {member!r}: ", given, _MEMBER_OPTIONS)
    depends_on = options.pop("depends_on", None) or ()
    parents = [depends_on] if isinstance(depends_on, str) else depends_on
    if not isinstance(parents, list | tuple) or not all(isinstance(each, str) for each in parents):
        raise InvalidSchedule(
            _GROUP_FIELD,
            f"Job {member!r}: depends_on must contain names of jobs in this run group, got {show_value(depends_on)}.",
        )
    try:
        on_failure = read_failure_policy(options.pop("on_failure", "cancel")).label
    except PgbrokerError as error:
        raise InvalidSchedule(_GROUP_FIELD, f"Job {member!r}: {error}") from None
    return TemplateJob(member, _read_plan(member, options), tuple(dict.fromkeys(map(plain, parents))), on_failure)


def _read_plan(name: str, given: object) -> JobPlan:
    options = _read_options(f"Job {name!r}: ", given, JOB_OPTIONS)
    try:
        return read_job(options)
    except PgbrokerError as error:
        raise InvalidSchedule(_GROUP_FIELD, f"Job {name!r}: {error}") from None


def _read_options(place: str, given: object, known: tuple[str, ...]) -> dict[str, Any]:
    if not isinstance(given, Mapping):
        raise InvalidSchedule(_GROUP_FIELD, f"{place}Expected a dict, got {show_value(given)}.")
    for option in given:
        if option not in known:
            raise InvalidSchedule(_GROUP_FIELD, f"{place}{describe_unknown(str(option), known)}")
    return {option: plain(value) for option, value in given.items()}


def _sort_by_dependencies(members: Mapping[str, TemplateJob]) -> tuple[TemplateJob, ...]:
    for each in members.values():
        for other in each.depends_on:
            if other not in members:
                hint = suggest(other[:MAX_TEXT_LENGTH], members)
                raise InvalidSchedule(
                    _GROUP_FIELD,
                    f"Job {each.name!r} depends on {show_value(other)}, which is not in this run group. "
                    f"{hint}".rstrip(),
                )
    try:
        # Sort by name, because the database doesn't keep the order of keys and a stored template must compare equal.
        order = list(TopologicalSorter({name: members[name].depends_on for name in sorted(members)}).static_order())
    except CycleError as error:
        cycle = " -> ".join(error.args[1])
        raise InvalidSchedule(
            _GROUP_FIELD, f"The jobs have a circular dependency: {cycle}. Remove one of these dependencies."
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
        raise InvalidSchedule(_GROUP_FIELD, str(error)) from None


def _write_completion(completion: Completion) -> object:
    if completion.threshold is None:
        return completion.policy.name.lower()
    return {completion.policy.name.lower(): completion.threshold}


def _write_member(member: TemplateJob) -> dict[str, Any]:
    data = member.job.as_json()
    if member.depends_on:
        data["depends_on"] = list(member.depends_on)
    if member.on_failure != "cancel":
        data["on_failure"] = member.on_failure
    return data
