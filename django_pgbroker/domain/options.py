"""The options of one job, including its priority and tags, and the error messages for unknown options."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import make_dataclass
from datetime import datetime
from itertools import islice
from typing import Any, Literal, Protocol, TypedDict
from uuid import UUID

from django_pgbroker.domain.celery_hints import JOB_HINTS
from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.failures.backoff import RetryPolicy
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.validation import (
    Duration,
    TimeOrDuration,
    make_fields_plain,
    plain,
    read_duration,
    read_required_text,
    read_time,
    read_time_spec,
)

MAX_TAGS = 100

#: The names that other libraries use for our options, for error messages.
_OPTION_SYNONYMS = {
    "alias": "using",
    "backoff": "retry",
    "countdown": "delay",
    "database": "using",
    "db": "using",
    "dependencies": "depends_on",
    "eta": "run_at",
    "job_timeout": "timeout",
    "max_tries": "max_attempts",
    "priority_level": "priority",
    "queue_name": "queue",
    "run_group": "group",
    "tenant_id": "tenant",
    "time_limit": "timeout",
    "tries": "max_attempts",
}

LOWEST_PRIORITY = -100
HIGHEST_PRIORITY = 100


class EnqueueOptions(TypedDict, total=False):
    """The keyword arguments of `enqueue()` and `using()`. See `enqueue()` for their meaning.

    This is the only list of them: `JobOptions` and `OPTION_NAMES` are derived from it.
    """

    queue: str | None
    priority: int | str | None
    delay: Duration | None
    run_at: datetime | None
    expires: TimeOrDuration | None
    timeout: Duration | None
    deadline: TimeOrDuration | None
    max_attempts: int | None
    retry: RetryPolicy | None
    tenant: str | None
    correlation_id: str | None
    created_by: str | None
    depends_on: Any
    group: Any
    name: str | None
    key: str | None
    idempotency_key: str | int | UUID | None
    tags: Any
    idempotency_conflict: Literal["raise", "ignore"] | None


_OptionFields: Any = make_dataclass(
    "_OptionFields",
    [(name, annotation, None) for name, annotation in EnqueueOptions.__annotations__.items()],
    namespace={"__post_init__": lambda self: None},  # Without it, __init__() would skip the subclass's.
    frozen=True,
)


class JobOptions(_OptionFields):  # type: ignore[misc]
    """``EnqueueOptions`` as an immutable value. ``None`` leaves an option to the job type and the settings."""

    def __post_init__(self) -> None:
        make_fields_plain(self)
        # Options are reused. isinstance() would evaluate a lazy request.user, which fails in async code.
        if self.tags is not None and issubclass(type(self.tags), Iterator):
            object.__setattr__(self, "tags", tuple(islice(self.tags, MAX_TAGS + 1)))
        if self.idempotency_conflict not in (None, "raise", "ignore"):
            raise InvalidOption(
                f"idempotency_conflict must be 'raise' or 'ignore', got {show_value(self.idempotency_conflict)}."
            )
        if self.delay is not None and self.run_at is not None:
            raise InvalidOption("delay and run_at cannot be used together.")
        if self.expires is None and self.deadline is None:
            return
        start = self.delay if self.delay is not None else self.run_at
        for name in ("expires", "deadline"):
            _check_after(name, getattr(self, name), start)


NO_OPTIONS = JobOptions()

#: The keywords of ``using()`` and ``enqueue()``: the options, and the alias of the database.
OPTION_NAMES = (*EnqueueOptions.__annotations__, "using")


def describe_unknown_job_option(name: str, place: str) -> str:
    """Describe an unknown option of one job. It may be an argument of the handler, which belongs in ``place``."""
    message = describe_unknown(name, OPTION_NAMES)
    return message if find_replacement(name) else f"{message} Pass the handler's arguments {place}."


def find_replacement(name: str, known: Collection[str] = OPTION_NAMES) -> str:
    """Return a sentence with the replacement for an option of another library, or an empty string."""
    synonym = _OPTION_SYNONYMS.get(name)
    if synonym in known:
        return f"Did you mean {synonym!r}?"
    return JOB_HINTS.get(name, "") if "max_attempts" in known else ""  # Run groups and tenants have other options.


def describe_unknown(name: str, known: Iterable[str]) -> str:
    """Return the error message for an unknown option, with a suggestion from ``known``."""
    options = sorted(known)
    # Another library's option is not a typo, so a similar name would be the wrong one.
    is_foreign = name in _OPTION_SYNONYMS or name in JOB_HINTS
    hint = find_replacement(name, options) if is_foreign else suggest(name, options)
    return f"Unknown option {show_value(name)}. {hint or 'Choices are: ' + ', '.join(map(repr, options)) + '.'}"


def _check_after(name: str, limit: Any, start: Any) -> None:
    # Comparing a duration with a datetime needs the database's clock. If such a limit is too early, the job expires.
    if limit is None or start is None or isinstance(limit, datetime) is not isinstance(start, datetime):
        return
    read_time_spec(name, limit)
    read_time_spec("delay or run_at", start)
    if isinstance(limit, datetime):
        is_late = read_time(name, limit) <= read_time("run_at", start)
    else:
        is_late = read_duration(name, limit) <= read_duration("delay", start)
    if is_late:
        raise InvalidOption(
            f"{name} ({limit!r}) must be later than the job's earliest start ({start!r}), or the job could never run."
        )


def resolve_priority(priority: int | str, levels: Mapping[str, int]) -> int:
    """Return the number for a priority from -100 to 100 or for the name of a level. Higher priorities run first."""
    priority = plain(priority)
    if isinstance(priority, str):
        if priority not in levels:
            raise InvalidOption(
                f"priority {show_value(priority)} is not defined in PGBROKER['PRIORITY_LEVELS']. "
                f"{suggest(priority, levels)}".rstrip()
            )
        return levels[priority]
    if type(priority) is not int or not LOWEST_PRIORITY <= priority <= HIGHEST_PRIORITY:
        named = f" or one of the levels {', '.join(map(repr, sorted(levels)))}" if levels else ""
        raise InvalidOption(
            f"priority must be an integer between {LOWEST_PRIORITY} and {HIGHEST_PRIORITY}{named}, got "
            f"{show_value(priority)}."
        )
    return priority


class ModelInstance(Protocol):
    """A Django model instance, or a lazy object that wraps one."""

    @property
    def pk(self) -> Any: ...


type Tag = str | ModelInstance


def read_tag(value: Any) -> str:
    """Return a string unchanged, and ``shop.order:42`` for a model instance."""
    if isinstance(value, str):
        return read_required_text("A tag", value)
    if not _is_model_instance(value):
        raise InvalidOption(f"A tag must be a string or a saved model instance, got {show_value(value)}.")
    meta = value._meta.concrete_model._meta
    # An instance keeps its key as it was assigned, such as a UUID as a string without hyphens.
    key = [field.to_python(getattr(value, field.attname)) for field in meta.pk_fields]
    if None in key:
        raise _unsaved_error(value)
    return read_required_text("A tag", f"{meta.label_lower}:{','.join(map(str, key))}")


def read_tags(given: Any) -> tuple[str, ...]:
    """Return the sorted, distinct tags of a ``tags`` option, which is one tag or an iterable of them."""
    # Not isinstance(): a lazy object has __iter__() whatever it wraps.
    is_iterable = issubclass(given.__class__, Iterable) and not isinstance(given, str | bytes | Mapping)
    values = list(islice(given, MAX_TAGS + 1)) if is_iterable and not _is_model_instance(given) else [given]
    if len(values) > MAX_TAGS:
        raise InvalidOption(f"tags accepts at most {MAX_TAGS} tags.")
    for value in values:
        if _is_model_instance(value) and value._state.adding:
            raise _unsaved_error(value)
    return tuple(sorted({read_tag(value) for value in values}))


def _is_model_instance(value: object) -> bool:
    return hasattr(value, "_meta") and hasattr(value, "_state")


def _unsaved_error(instance: Any) -> InvalidOption:
    return InvalidOption(f"An unsaved {instance._meta.label} instance cannot be used as a tag. Save it first.")
