"""The options of one job, and the validation of option values."""

from collections.abc import Iterable, Iterator
from dataclasses import make_dataclass
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Any, Literal, NamedTuple, TypedDict
from uuid import UUID

from django_pgbroker.domain.celery_hints import JOB_HINTS
from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.failures.backoff import RetryPolicy
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.plain import make_fields_plain, plain

type Duration = timedelta | float
type Moment = datetime | timedelta | float

MAX_DELAY = timedelta(days=36_525)
MAX_TEXT_LENGTH = 200
MAX_TAGS = 100

#: The largest ID that the database can assign to a job, a worker or any other row.
MAX_ID = 2**63 - 1

#: The names that other libraries use for our options, for error messages.
_OTHER_WORDS = {
    "alias": "using",
    "backoff": "retry",
    "countdown": "delay",
    "database": "using",
    "db": "using",
    "dependencies": "depends_on",
    "eta": "run_at",
    "priority_level": "priority",
    "queue_name": "queue",
    "run_group": "group",
    "tenant_id": "tenant",
    "time_limit": "timeout",
}


class EnqueueOptions(TypedDict, total=False):
    """The keyword arguments of `enqueue()` and `using()`. See `enqueue()` for their meaning.

    This is the only list of them: `JobOptions` and `OPTION_NAMES` are derived from it.
    """

    queue: str | None
    priority: int | str | None
    delay: Duration | None
    run_at: datetime | None
    expires: Moment | None
    timeout: Duration | None
    deadline: Moment | None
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
        begin = self.delay if self.delay is not None else self.run_at
        for name in ("expires", "deadline"):
            _check_after(name, getattr(self, name), begin)


NO_OPTIONS = JobOptions()

#: The keywords of ``using()`` and ``enqueue()``: the options, and the alias of the database.
OPTION_NAMES = (*EnqueueOptions.__annotations__, "using")


def describe_unknown_job_option(name: str, place: str) -> str:
    """Describe an unknown option of one job. It may be an argument of the handler, which belongs in ``place``."""
    message = describe_unknown(name, OPTION_NAMES)
    return message if name in _OTHER_WORDS or name in JOB_HINTS else f"{message} Pass the handler's arguments {place}."


def describe_unknown(name: str, known: Iterable[str]) -> str:
    """Return the error message for an unknown option, with a suggestion from ``known``."""
    options = sorted(known)
    meant = _OTHER_WORDS.get(name)
    if meant in options:
        hint = f"Did you mean {meant!r}?"
    elif name in JOB_HINTS and "max_attempts" in options:  # Run groups and tenants have other options.
        hint = JOB_HINTS[name]
    else:
        hint = suggest(name, options)
    return f"Unknown option {show_value(name)}. {hint or 'Choices are: ' + ', '.join(map(repr, options)) + '.'}"


class Instant(NamedTuple):
    """A validated time: either seconds from now on the database's clock, or an aware datetime. Both may be ``None``."""

    seconds: float | None = None
    at: datetime | None = None


NOT_GIVEN = Instant()


def read_duration(name: str, value: Any) -> float:
    """Return a timedelta or a number as seconds, from 0 to 100 years."""
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise InvalidOption(f"{name} must be a timedelta or a number of seconds, got {show_value(value)}.")
    if not 0 <= seconds <= MAX_DELAY.total_seconds():
        raise InvalidOption(f"{name} must be between 0 seconds and 100 years, got {show_value(value)}.")
    return float(seconds)


def read_time(name: str, value: Any) -> datetime:
    """Return an aware datetime in UTC. It must be at most 100 years in the future."""
    if not isinstance(value, datetime):
        raise InvalidOption(f"{name} must be an aware datetime, got {show_value(value)}.")
    if value.utcoffset() is None:
        raise InvalidOption(
            f"{name} must be an aware datetime, but {value.isoformat()} has no time zone. Use "
            "django.utils.timezone.make_aware()."
        )
    try:
        instant = value.astimezone(UTC)
        is_near = instant <= datetime.now(UTC) + MAX_DELAY
    except OverflowError:
        is_near = False
    if not is_near:
        raise InvalidOption(f"{name} must be at most 100 years in the future, got {value.isoformat()}.")
    return instant


def read_moment(name: str, value: Any) -> Instant:
    """Validate a duration from now, an aware datetime or ``None``."""
    if value is None:
        return NOT_GIVEN
    if isinstance(value, datetime):
        return Instant(at=read_time(name, value))
    return Instant(seconds=read_duration(name, value))


def read_seconds(name: str, value: Any, low: int, high: int) -> int:
    """Return a timedelta or a number as whole seconds, from ``low`` to ``high``."""
    if type(value) is int and low <= value <= high:
        return value
    number = value.total_seconds() if isinstance(value, timedelta) else value
    if not _is_whole(number) or not low <= number <= high:
        raise InvalidOption(
            f"{name} must be a whole number of seconds between {low:,} and {high:,}, got {show_value(value)}."
        )
    return int(plain(number))


def read_whole(name: str, value: Any, low: int, high: int) -> int:
    """Return an integer from ``low`` to ``high``."""
    if type(value) is int and low <= value <= high:
        return value
    if not _is_whole(value) or not low <= value <= high:
        raise InvalidOption(f"{name} must be an integer between {low:,} and {high:,}, got {show_value(value)}.")
    return int(plain(value))


def _is_whole(number: object) -> bool:
    return type(plain(number)) is int or (type(number) is float and number.is_integer())


def read_text(name: str, value: Any) -> str | None:
    """Return a string of 1 to 200 printable characters, or ``None``."""
    if value is None:
        return None
    if not isinstance(value, str) or not 0 < len(value) <= MAX_TEXT_LENGTH or not value.isprintable():
        raise InvalidOption(
            f"{name} must be a string of 1 to {MAX_TEXT_LENGTH} printable characters, got {show_value(value)}."
        )
    return str.__str__(value)


def read_required_text(name: str, value: Any) -> str:
    """Like ``read_text()``, but reject ``None``."""
    text = read_text(name, value)
    if text is None:
        raise InvalidOption(f"{name} must be a string of 1 to {MAX_TEXT_LENGTH} printable characters, got None.")
    return text


def _check_after(name: str, limit: Any, begin: Any) -> None:
    # Comparing a duration with a datetime needs the database's clock. If such a limit is too early, the job expires.
    if limit is None or begin is None or isinstance(limit, datetime) is not isinstance(begin, datetime):
        return
    read_moment(name, limit)
    read_moment("delay or run_at", begin)
    if isinstance(limit, datetime):
        is_late = read_time(name, limit) <= read_time("run_at", begin)
    else:
        is_late = read_duration(name, limit) <= read_duration("delay", begin)
    if is_late:
        raise InvalidOption(
            f"{name} ({limit!r}) must be later than the job's earliest start ({begin!r}), or the job could never run."
        )


def read_number(meant: int | str) -> int | None:
    """Return the ID for an integer or for text such as ``7`` or ``#7``, or ``None`` if it can't be an ID."""
    if isinstance(meant, int):
        return plain(meant) if 0 < meant <= MAX_ID else None
    text = meant.removeprefix("#").lstrip("0")
    is_number = text.isascii() and text.isdigit() and len(text) < 20 and int(text) <= MAX_ID
    return int(text) if is_number else None


def read_handle_id(kind: str, value: Any) -> int:
    """Return the ID of a handle, which may be a string of digits. A number that no row can have becomes 0."""
    is_digits = isinstance(value, str) and value.isascii() and value.strip().isdigit()
    if not (is_digits or _is_whole(value)):
        raise InvalidOption(f"{kind} IDs are integers, got {show_value(value)}. Use the id attribute of the handle.")
    return read_number(value.strip() if is_digits else int(value)) or 0


def write_fingerprint(fingerprint: int) -> str:
    """Format a fingerprint as 16 hexadecimal digits."""
    return f"{fingerprint:016x}"


def read_fingerprint(value: object) -> int:
    """Return a fingerprint that is given as 16 hexadecimal digits or as an integer."""
    value = plain(value)
    number = value if isinstance(value, int) and not isinstance(value, bool) else 0
    if isinstance(value, str) and len(value) == 16 and set(value) <= set("0123456789abcdefABCDEF"):
        number = int(value, 16)
    if not 0 < number <= MAX_ID:
        raise InvalidOption(f"A fingerprint must be 16 hexadecimal digits, got {show_value(value)}.")
    return number
