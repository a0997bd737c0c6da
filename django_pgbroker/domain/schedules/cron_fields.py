"""Parse the individual fields of a cron expression. Errors name the field and suggest a fix."""

import re
from enum import Enum
from typing import NamedTuple

from django_pgbroker.domain.errors import InvalidSchedule

MONTH_NAMES = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
DAY_NAMES = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")

_FULL_NAMES = (
    "january", "february", "march", "april", "may", "june", "july", "august", "september", "october", "november",
    "december", "sunday", "monday", "tuesday", "wednesday", "weds", "thursday", "friday", "saturday",
)  # fmt: skip

_NUMBER = re.compile(r"0*[0-9]{1,2}")
_NEAREST = re.compile(r"([0-9]+)w|w([0-9]+)")
_NTH = re.compile(r"([^#]+)#(.*)")
#: Not ``5L``, which is a Thursday in Quartz and a Friday in other dialects.
_LAST_WEEKDAY = re.compile(r"l([0-9a-z]+)|([a-z]+)l|([0-9a-z]+)#l")


class FieldKind(NamedTuple):
    """A position in a cron expression, and the numbers and names that it allows."""

    name: str
    lowest: int
    highest: int
    names: tuple[str, ...] = ()
    first_name: int = 0

    def read(self, text: str) -> int:
        """Return the number for digits or a name. The range is not checked here."""
        if _NUMBER.fullmatch(text):
            return int(text)
        candidates = {name[:3] for name in _FULL_NAMES if name.startswith(text)}.intersection(self.names)
        if len(candidates) == 1 and len(text) > 1:
            return self.names.index(candidates.pop()) + self.first_name
        known = f" or a name from {self.names[0]} to {self.names[-1]}" if self.names else ""
        raise self.error(f"Expected a number from {self.lowest} to {self.highest}{known}, got {_show(text)}.")

    @property
    def size(self) -> int:
        """The number of different values."""
        return _LAST_OF_ALL.get(self, self.highest) - self.lowest + 1

    def error(self, reason: str) -> InvalidSchedule:
        """Return an error about this field."""
        return InvalidSchedule(self.name, reason)


SECOND = FieldKind("second", 0, 59)
MINUTE = FieldKind("minute", 0, 59)
HOUR = FieldKind("hour", 0, 23)
DAY_OF_MONTH = FieldKind("day of month", 1, 31)
MONTH = FieldKind("month", 1, 12, MONTH_NAMES, 1)
DAY_OF_WEEK = FieldKind("day of week", 0, 7, DAY_NAMES)

#: The last number that ``*`` and an open step reach. Day 7 would repeat Sunday.
_LAST_OF_ALL = {DAY_OF_WEEK: 6}


class Form(Enum):
    """The syntax of an item in a field's comma-separated list."""

    RANGE = "range"  # Includes * and a single number.
    LAST_DAY = "L"
    NEAREST_WEEKDAY = "W"
    NTH_WEEKDAY = "#"
    LAST_WEEKDAY = "L of a weekday"


class Part(NamedTuple):
    """An item in a field's list. ``nth`` applies only to ``#``. Numbers are as written, so Sunday may be 7."""

    form: Form
    first: int = 0
    last: int = 0
    step: int = 1
    nth: int = 0


class Field(NamedTuple):
    """A parsed field. ``text`` is in lower case, and ``parts`` are its comma-separated items."""

    kind: FieldKind
    text: str
    parts: tuple[Part, ...]

    @property
    def is_any(self) -> bool:
        """Whether the field is ``*`` or ``?``."""
        return self.text in {"*", "?"}

    @property
    def values(self) -> list[int]:
        """The sorted numbers that the field's ranges match. Sunday is 0."""
        plain = (part for part in self.parts if part.form is Form.RANGE)
        numbers = {number for part in plain for number in range(part.first, part.last + 1, part.step)}
        return sorted({number % 7 for number in numbers} if self.kind is DAY_OF_WEEK else numbers)

    @property
    def covers_all(self) -> bool:
        """Whether the field's ranges match every value."""
        return len(self.values) == self.kind.size


def read_field(kind: FieldKind, text: str) -> Field:
    """Parse a field, ignoring case, or raise ``InvalidSchedule``."""
    lowered = text.lower()
    if lowered == "?" and kind not in {DAY_OF_MONTH, DAY_OF_WEEK}:
        raise kind.error("'?' is only allowed in the day of month and day of week fields. Use '*'.")
    return Field(kind, lowered, tuple(_read_part(kind, item) for item in lowered.split(",")))


def _read_part(kind: FieldKind, item: str) -> Part:
    if not item:
        raise kind.error("The list has an empty item. Remove the extra comma.")
    special = _read_special(kind, item)
    if special is not None:
        return special
    base, slash, step_text = item.partition("/")
    first, last = _read_bounds(kind, base, is_open=bool(slash))
    if not slash:
        return Part(Form.RANGE, first, last)
    step = _read_step(kind, item, step_text, first)
    return Part(Form.RANGE, first, last, step) if first + step <= last else Part(Form.RANGE, first, first)


def _read_bounds(kind: FieldKind, base: str, *, is_open: bool) -> tuple[int, int]:
    end = _LAST_OF_ALL.get(kind, kind.highest)
    if base == "*" or (base == "?" and not is_open):
        return kind.lowest, end
    low_text, dash, high_text = base.partition("-")
    low = _read_number(kind, low_text)
    if not dash:
        if is_open and low > end:
            raise kind.error("A step cannot start at 7, because weeks end on Saturday. Use 0 for Sunday.")
        return low, (end if is_open else low)
    high = _read_number(kind, high_text)
    if kind is DAY_OF_WEEK:
        # Sunday is 0 or 7, whichever makes the range run forwards. ``0-sun`` is the whole week.
        if high == 0 and (low > 0 or (low_text.isdigit() and not high_text.isdigit())):
            high = 7
        elif low == 7 and high < 7:
            low = 0
    if low > high:
        raise kind.error(
            f"The range {_show(base)} runs backwards. Use {_suggest_forward(kind, base, low, high)} instead."
        )
    return low, high


def _read_number(kind: FieldKind, text: str) -> int:
    number = kind.read(text)
    if not kind.lowest <= number <= kind.highest:
        raise kind.error(f"{number} is out of range. Use a value from {kind.lowest} to {kind.highest}.")
    return number


def _read_step(kind: FieldKind, item: str, text: str, first: int) -> int:
    if not re.fullmatch(r"[0-9]+", text):
        raise kind.error(f"The step in {_show(item)} must be an integer, as in */5.")
    step = int(text)
    if step == 0:
        raise kind.error(f"The step in {_show(item)} must be at least 1.")
    if step > kind.size:
        raise kind.error(
            f"The step in {_show(item)} is larger than {kind.size}, so only {first} matches. Use {first}, or an "
            "interval schedule."
        )
    return step


def _read_special(kind: FieldKind, item: str) -> Part | None:
    if item in {"h", "r"} or item.startswith(("h(", "h/", "r(", "r/")):
        raise kind.error(
            f"Hashed and random values such as {_show(item)} are not supported. Use a number and set the schedule's "
            "jitter."
        )
    if kind is DAY_OF_MONTH:
        return _read_special_day_of_month(item)
    if kind is DAY_OF_WEEK:
        return _read_special_day_of_week(item)
    if "#" in item:
        raise kind.error(f"Invalid value {_show(item)}. '#' is only allowed in the day of week field. Use a number.")
    return None


def _read_special_day_of_month(item: str) -> Part | None:
    if item == "l":
        return Part(Form.LAST_DAY)
    if item == "lw":
        return Part(Form.NEAREST_WEEKDAY, first=DAY_OF_MONTH.highest)
    nearest = _NEAREST.fullmatch(item)
    if nearest:
        return Part(Form.NEAREST_WEEKDAY, first=_read_number(DAY_OF_MONTH, nearest[1] or nearest[2]))
    if "l" in item or "w" in item:
        raise DAY_OF_MONTH.error(
            f"Invalid value {_show(item)}. Use L for the last day of the month, or 15W for the weekday nearest to the "
            "15th."
        )
    if "#" in item:
        raise DAY_OF_MONTH.error(
            f"Invalid value {_show(item)}. '#' is only allowed in the day of week field, as in mon#2."
        )
    return None


def _read_special_day_of_week(item: str) -> Part | None:
    last = _LAST_WEEKDAY.fullmatch(item)
    if last:
        return Part(Form.LAST_WEEKDAY, first=_read_number(DAY_OF_WEEK, last[1] or last[2] or last[3]) % 7)
    nth = _NTH.fullmatch(item)
    if nth:
        weekday = _read_number(DAY_OF_WEEK, nth[1]) % 7
        if nth[2] not in {"1", "2", "3", "4", "5"}:
            raise DAY_OF_WEEK.error(
                f"Invalid value {_show(item)}. Use 1 to 5 after '#', as in mon#2 for the second Monday."
            )
        return Part(Form.NTH_WEEKDAY, first=weekday, nth=int(nth[2]))
    if item == "l" or re.fullmatch(r"[0-9a-z]+l", item):
        raise DAY_OF_WEEK.error(f"Invalid value {_show(item)}. Use L5 for the last Friday of the month.")
    return None


def _suggest_forward(kind: FieldKind, base: str, low: int, high: int) -> str:
    """Return the two ranges that are equivalent to a backward range such as ``22-2``."""
    low_text, _, high_text = base.partition("-")
    if kind is DAY_OF_WEEK:
        first, last = 1, 7  # Write the week from Monday to Sunday.
    else:
        first, last = kind.lowest, kind.highest
    head = _format_like(kind, last, base) if low == last else f"{low_text}-{_format_like(kind, last, base)}"
    return f"{head},{high_text}" if high == first else f"{head},{_format_like(kind, first, base)}-{high_text}"


def _format_like(kind: FieldKind, number: int, like: str) -> str:
    """Format a number as a name if ``like`` uses names."""
    if like[0].isdigit():
        return str(number)
    return kind.names[(number - kind.first_name) % len(kind.names)]


def _show(text: str) -> str:
    return repr(text if len(text) <= 40 else text[:39] + "…")
