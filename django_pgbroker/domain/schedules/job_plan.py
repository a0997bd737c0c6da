"""One job that a schedule will enqueue: its type, arguments and options, as they are kept. Used by schedules."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.names import OWN_JOB_TYPES, check_job_type_name, check_queue_name, suggest
from django_pgbroker.domain.options import JobOptions, read_required_text, read_seconds, read_whole
from django_pgbroker.domain.payload import ENCRYPTED_KEY, TYPES_KEY, encode_arguments
from django_pgbroker.domain.tags import read_tags
from django_pgbroker.domain.typed.encoding import encode

#: Spans of whole seconds, from the moment in which the job is made.
_SPANS = ("timeout", "expires", "deadline")

#: The words that describe one job.
JOB_WORDS = ("job", "arguments", "queue", "priority", "max_attempts", *_SPANS, "tags")

_MAX_ARGUMENTS = 1_000_000
MAX_JOB_SECONDS = 366 * 86_400
MAX_ATTEMPTS = 1_000


@dataclass(frozen=True)
class JobPlan:
    """One job to be.

    Args:
        job: name of its type.
        arguments: of the handler by name.
        queue, priority, max_attempts: ``None`` leaves them to the job type, as it is when the job is made.
        timeout, expires, deadline: seconds, the latter two from the moment in which the job is made.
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
        """As values that JSON has; ``read_job`` reads them."""
        written = {word: getattr(self, word) for word in JOB_WORDS}
        return {word: value for word, value in written.items() if value is not None and value != {}}

    def options(self, **more: Any) -> JobOptions:
        """What ``enqueue`` would be given.

        Args:
            more: further options.
        """
        named = ("queue", "priority", "max_attempts", *_SPANS, "tags")
        return JobOptions(**{word: getattr(self, word) for word in named}, **more)


def read_job(given: Mapping[str, Any]) -> JobPlan:
    """The job that a mapping describes; a type that no process knows yet is none of its business.

    Args:
        given: ``job``, ``arguments`` and options, by name; spans as timedeltas or seconds.

    Raises:
        InvalidOption, InvalidName, InvalidPayload: something is missing, unknown or impossible.
    """
    for word in given:
        if word not in JOB_WORDS:
            raise InvalidOption(f"Unknown option {show_value(word)}. {suggest(str(word), JOB_WORDS)}".rstrip())
    if given.get("job") is None:
        raise InvalidOption("job is required. Set it to the name of a job type.")
    values = {word: value for word, value in given.items() if value is not None}
    values["job"] = check_job_type_name(values["job"])
    if values["job"] in OWN_JOB_TYPES:
        raise InvalidOption(
            f"Job type {values['job']!r} is internal and cannot be scheduled. Use one of your project's job types."
        )
    values["arguments"] = _read_arguments(values.get("arguments", {}))
    if "queue" in values:
        values["queue"] = check_queue_name(values["queue"])
    if "priority" in values:
        values["priority"] = _read_priority(values["priority"])
    if "max_attempts" in values:
        values["max_attempts"] = read_whole("max_attempts", values["max_attempts"], 1, MAX_ATTEMPTS)
    for word in _SPANS:
        if word in values:
            values[word] = read_seconds(word, values[word], 1, MAX_JOB_SECONDS)
    if "tags" in values:
        values["tags"] = list(read_tags(values["tags"])) or None
    return JobPlan(**values)


def _read_priority(given: object) -> int | str:
    """A number, or the name of a level, which the settings may not have yet."""
    if isinstance(given, str):
        return read_required_text("priority", given)
    return read_whole("priority", given, -100, 100)


def _read_arguments(given: object) -> dict[str, Any]:
    """As they come back from the database."""
    if not isinstance(given, Mapping):
        raise InvalidOption(f"arguments must be a dict of the handler's arguments, got {type(given).__name__}.")
    if TYPES_KEY in given or ENCRYPTED_KEY in given:  # already in the stored form
        text = encode_arguments(given, _MAX_ARGUMENTS)
    else:
        text = encode(dict(given), "arguments", _MAX_ARGUMENTS)
    kept: dict[str, Any] = json.loads(text)
    return kept
