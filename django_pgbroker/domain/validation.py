"""Validate and normalize plain values: durations, times, integers, text, choices, IDs and fingerprints.

Each ``read_*()`` function returns the normalized value. Unless stated otherwise, it raises ``InvalidOption`` for an
invalid one, with ``name`` in the message.
"""

import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from enum import StrEnum
from typing import Any, NamedTuple

from django_pgbroker.domain.errors import InvalidOption, InvalidSchedule, show_value

type Duration = timedelta | float
type TimeOrDuration = datetime | timedelta | float

MAX_DELAY = timedelta(days=36_525)
MAX_TEXT_LENGTH = 200
#: For a key that is only stored as a hash, and can be a URL or a document.
MAX_KEY_LENGTH = 1_000_000

#: The largest ID that the database can assign to a job, a worker or any other row.
MAX_ID = 2**63 - 1


def plain(value: Any) -> Any:
    """Return an instance of a ``str`` or ``int`` subclass as an exact ``str`` or ``int``.

    Any other value is returned unchanged. That includes ``True`` and ``False``, so validators still reject them.
    """
    kind = type(value)
    if kind is str or kind is int or kind is bool:
        return value
    # str() and int() would call the subclass: str(Queue.MAIL) is "Queue.MAIL" for ``class Queue(str, Enum)``.
    if issubclass(kind, str):
        return str.__str__(value)
    if issubclass(kind, int):
        return int.__int__(value)
    return value


def make_fields_plain(instance: object) -> None:
    """Apply ``plain()`` to every field of a frozen dataclass. Call it first in ``__post_init__()``."""
    fields = vars(instance)
    for name, value in fields.items():
        if value is not None:
            fields[name] = plain(value)


def read_schedule_choice[Kind: StrEnum](name: str, value: object, kind: type[Kind]) -> Kind:
    """Validate a schedule option that is a member of the enum ``kind``, or raise ``InvalidSchedule``."""
    # Not kind(value) alone: its error calls repr(), which never ends for a heavily shared structure.
    if isinstance(value, str) and value in kind:
        return kind(value)
    known = ", ".join(repr(each.value) for each in kind)
    raise InvalidSchedule(name, f"Expected one of {known}, got {show_value(value)}.")


class TimeSpec(NamedTuple):
    """A validated time: either seconds from now on the database's clock, or an aware datetime. Both may be ``None``."""

    seconds: float | None = None
    at: datetime | None = None


NOT_GIVEN = TimeSpec()


def read_duration(name: str, value: Any) -> float:
    """Return a timedelta or a number as seconds, from 0 to 100 years."""
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        raise InvalidOption(f"{name} must be a timedelta or a number of seconds, got {show_value(value)}.")
    if not 0 <= seconds <= MAX_DELAY.total_seconds():
        raise InvalidOption(f"{name} must be between 0 seconds and 100 years, got {show_value(value)}.")
    return float(seconds)


class ProjectTime:
    """Django's view of time. A higher layer replaces the three functions, because this one cannot import Django."""

    #: Returns the zone of naive datetimes, or ``None`` if the project uses aware ones.
    find_naive_zone: Callable[[], tzinfo | None] = lambda: None
    read_now: Callable[[], datetime] = lambda: datetime.now(UTC)
    find_current_zone: Callable[[], tzinfo] = lambda: UTC

    @classmethod
    def localize(cls, value: datetime) -> datetime:
        """With ``USE_TZ = False``, a naive datetime is in ``TIME_ZONE``. Otherwise it stays naive, and is invalid."""
        return value.replace(tzinfo=cls.find_naive_zone()) if value.utcoffset() is None else value

    @classmethod
    def now(cls) -> datetime:
        """Return ``timezone.now()`` in UTC."""
        return cls.localize(cls.read_now()).astimezone(UTC)

    @classmethod
    def in_current_zone(cls, when: datetime) -> datetime:
        """Convert a time to the current time zone, unless that would take it out of the years 1 to 9999."""
        try:
            return when.astimezone(cls.find_current_zone())
        except OverflowError:
            return when


def describe_time(when: datetime) -> str:
    """Format a time for a page or a sentence, in the current time zone: ``2026-03-28 07:00:00 CET``."""
    return f"{ProjectTime.in_current_zone(when):%Y-%m-%d %H:%M:%S %Z}"


def read_time(name: str, value: Any) -> datetime:
    """Return an aware datetime in UTC. It must be at most 100 years in the future."""
    if not isinstance(value, datetime):
        raise InvalidOption(f"{name} must be a datetime, got {show_value(value)}.")
    time = ProjectTime.localize(value)
    if time.utcoffset() is None:
        raise InvalidOption(
            f"{name} must be an aware datetime, but {value.isoformat()} has no time zone. Use "
            "django.utils.timezone.make_aware()."
        )
    try:
        utc = time.astimezone(UTC)
        is_in_range = utc <= datetime.now(UTC) + MAX_DELAY
    except OverflowError:
        is_in_range = False
    if not is_in_range:
        raise InvalidOption(f"{name} must be at most 100 years in the future, got {value.isoformat()}.")
    return utc


def read_time_spec(name: str, value: Any) -> TimeSpec:
    """Validate a duration from now, a datetime or ``None``."""
    if value is None:
        return NOT_GIVEN
    if isinstance(value, datetime):
        return TimeSpec(at=read_time(name, value))
    return TimeSpec(seconds=read_duration(name, value))


def read_seconds(name: str, value: Any, low: int, high: int) -> int:
    """Return a timedelta or a number as whole seconds, from ``low`` to ``high``."""
    if type(value) is int and low <= value <= high:
        return value
    number = value.total_seconds() if isinstance(value, timedelta) else value
    if not _is_integer(number) or not low <= number <= high:
        raise InvalidOption(
            f"{name} must be a whole number of seconds between {low:,} and {high:,}, got {show_value(value)}."
        )
    return int(plain(number))


def read_integer(name: str, value: Any, low: int, high: int) -> int:
    """Return an integer from ``low`` to ``high``."""
    if type(value) is int and low <= value <= high:
        return value
    if not _is_integer(value) or not low <= value <= high:
        raise InvalidOption(f"{name} must be an integer between {low:,} and {high:,}, got {show_value(value)}.")
    return int(plain(value))


def _is_integer(number: object) -> bool:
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


def check_key_length(name: str, value: str | int) -> None:
    """Refuse a key that would be slow to hash."""
    with suppress(ValueError):  # The integer has more digits than Python will format.
        if len(str(plain(value))) <= MAX_KEY_LENGTH:
            return
    raise InvalidOption(f"{name} must have at most {MAX_KEY_LENGTH:,} characters. Pass a hash of the value instead.")


def parse_id(value: int | str) -> int | None:
    """Return the ID for an integer or for text such as ``7`` or ``#7``, or ``None`` if it can't be an ID."""
    if isinstance(value, int):
        return plain(value) if 0 < value <= MAX_ID else None
    text = value.removeprefix("#").lstrip("0")
    is_number = text.isascii() and text.isdigit() and len(text) < 20 and int(text) <= MAX_ID
    return int(text) if is_number else None


def split_result_id(text: str) -> tuple[int | None, str | None]:
    """Return the job's ID and the random key in the ID of a Django task, such as ``42-9f86d081884c7d65...``."""
    number = remove_result_key(text)
    return parse_id(number), text[len(number) + 1 :] or None


def remove_result_key(text: str) -> str:
    """Return the job's ID if an operator has entered the ID of a Django task, and any other text as it is."""
    return text[:-33] if re.fullmatch(r"[0-9]-[0-9a-f]{32}", text[-34:]) else text


def read_handle_id(kind: str, value: Any) -> int:
    """Return the ID of a handle, which may be a string of digits. A number that no row can have becomes 0."""
    is_digits = isinstance(value, str) and value.isascii() and value.strip().isdigit()
    if not (is_digits or _is_integer(value)):
        raise InvalidOption(f"{kind} IDs are integers, got {show_value(value)}. Use the id attribute of the handle.")
    return parse_id(value.strip() if is_digits else int(value)) or 0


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
