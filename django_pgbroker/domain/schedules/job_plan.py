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

#: The options that are durations in whole seconds.
_SPANS = ("timeout", "expires", "deadline")

#: The keys of a job definition.
JOB_WORDS = ("job", "arguments", "queue", "priority", "max_attempts", *_SPANS, "tags")

_MAX_ARGUMENTS = 1_000_000
MAX_JOB_SECONDS = 366 * 86_400
MAX_ATTEMPTS = 1_000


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
        written = {word: getattr(self, word) for word in JOB_WORDS}
        return {word: value for word, value in written.items() if value is not None and value != {}}

    def options(self, **more: Any) -> JobOptions:
        """Return the options to enqueue the job with, together with those in ``extra``."""
        named = ("queue", "priority", "max_attempts", *_SPANS, "tags")
        return JobOptions(**{word: getattr(self, word) for word in named}, **more)


def read_job(given: Mapping[str, Any]) -> JobPlan:
    """Validate a job definition. The job type doesn't have to be registered.

    Raises:
        InvalidOption, InvalidName, InvalidPayload: An option is missing, unknown or invalid.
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
    """Validate a number or the name of a level. The level doesn't have to be in the settings yet."""
    if isinstance(given, str):
        return read_required_text("priority", given)
    return read_whole("priority", given, -100, 100)


def _read_arguments(given: object) -> dict[str, Any]:
    """Return the arguments as they will be read back from the database."""
    if not isinstance(given, Mapping):
        raise InvalidOption(f"arguments must be a dict of the handler's arguments, got {type(given).__name__}.")
    if TYPES_KEY in given or ENCRYPTED_KEY in given:  # They are already in the stored form.
        text = encode_arguments(given, _MAX_ARGUMENTS)
    else:
        text = encode(dict(given), "arguments", _MAX_ARGUMENTS)
    kept: dict[str, Any] = json.loads(text)
    return kept
