"""One field of a cron expression: its grammar, and errors that name the field. Read by ``domain.cron``."""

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
    """Which field it is, and the numbers and names that it may hold."""

    name: str
    lowest: int
    highest: int
    names: tuple[str, ...] = ()
    first_name: int = 0

    def read(self, text: str) -> int:
        """The number that ``text`` stands for; not all that can be read is in the bounds."""
        if _NUMBER.fullmatch(text):
            return int(text)
        meant = {name[:3] for name in _FULL_NAMES if name.startswith(text)}.intersection(self.names)
        if len(meant) == 1 and len(text) > 1:
            return self.names.index(meant.pop()) + self.first_name
        known = f" or a name from {self.names[0]} to {self.names[-1]}" if self.names else ""
        raise self.refuse(f"Expected a number from {self.lowest} to {self.highest}{known}, got {_show(text)}.")

    @property
    def size(self) -> int:
        """The number of different values."""
        return _LAST_OF_ALL.get(self, self.highest) - self.lowest + 1

    def refuse(self, reason: str) -> InvalidSchedule:
        """The error that names this field."""
        return InvalidSchedule(self.name, reason)


SECOND = FieldKind("second", 0, 59)
MINUTE = FieldKind("minute", 0, 59)
HOUR = FieldKind("hour", 0, 23)
DAY_OF_MONTH = FieldKind("day of month", 1, 31)
MONTH = FieldKind("month", 1, 12, MONTH_NAMES, 1)
DAY_OF_WEEK = FieldKind("day of week", 0, 7, DAY_NAMES)

#: The last number that ``*`` and an open step reach; 7 is Sunday once more.
_LAST_OF_ALL = {DAY_OF_WEEK: 6}


class Form(Enum):
    """What one item of a field's list is."""

    RANGE = "range"  # also * and a single number
    LAST_DAY = "L"
    NEAREST_WEEKDAY = "W"
    NTH_WEEKDAY = "#"
    LAST_WEEKDAY = "L of a weekday"


class Part(NamedTuple):
    """One item of a field's list. ``nth`` is only for ``#``; numbers are as written, so Sunday may be 7 in a range."""

    form: Form
    first: int = 0
    last: int = 0
    step: int = 1
    nth: int = 0


class Field(NamedTuple):
    """A field that has been read.

    Args:
        kind: which one.
        text: as written, in small letters.
        parts: the items of its list.
    """

    kind: FieldKind
    text: str
    parts: tuple[Part, ...]

    @property
    def is_any(self) -> bool:
        """Whether nothing is asked of this field: it is ``*`` or ``?``."""
        return self.text in {"*", "?"}

    @property
    def values(self) -> list[int]:
        """The numbers of its plain items, in order; Sunday is 0."""
        plain = (part for part in self.parts if part.form is Form.RANGE)
        numbers = {number for part in plain for number in range(part.first, part.last + 1, part.step)}
        return sorted({number % 7 for number in numbers} if self.kind is DAY_OF_WEEK else numbers)

    @property
    def covers_all(self) -> bool:
        """Whether its plain items leave no number out."""
        return len(self.values) == self.kind.size


def read_field(kind: FieldKind, text: str) -> Field:
    """Read one field, in any case of letters.

    Raises:
        InvalidSchedule: it is not in the dialect; the message names the field and what to write.
    """
    lowered = text.lower()
    if lowered == "?" and kind not in {DAY_OF_MONTH, DAY_OF_WEEK}:
        raise kind.refuse("'?' is only allowed in the day of month and day of week fields. Use '*'.")
    return Field(kind, lowered, tuple(_read_part(kind, item) for item in lowered.split(",")))


def _read_part(kind: FieldKind, item: str) -> Part:
    if not item:
        raise kind.refuse("The list has an empty item. Remove the extra comma.")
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
            raise kind.refuse("A step cannot start at 7, because weeks end on Saturday. Use 0 for Sunday.")
        return low, (end if is_open else low)
    high = _read_number(kind, high_text)
    if kind is DAY_OF_WEEK:
        # Sunday is 0 or 7, whichever makes the range run forwards. ``0-sun`` is the whole week.
        if high == 0 and (low > 0 or (low_text.isdigit() and not high_text.isdigit())):
            high = 7
        elif low == 7 and high < 7:
            low = 0
    if low > high:
        raise kind.refuse(
            f"The range {_show(base)} runs backwards. Use {_suggest_forward(kind, base, low, high)} instead."
        )
    return low, high


def _read_number(kind: FieldKind, text: str) -> int:
    number = kind.read(text)
    if not kind.lowest <= number <= kind.highest:
        raise kind.refuse(f"{number} is out of range. Use a value from {kind.lowest} to {kind.highest}.")
    return number


def _read_step(kind: FieldKind, item: str, text: str, first: int) -> int:
    if not re.fullmatch(r"[0-9]+", text):
        raise kind.refuse(f"The step in {_show(item)} must be an integer, as in */5.")
    step = int(text)
    if step == 0:
        raise kind.refuse(f"The step in {_show(item)} must be at least 1.")
    if step > kind.size:
        raise kind.refuse(
            f"The step in {_show(item)} is larger than {kind.size}, so only {first} matches. Use {first}, or an "
            "interval schedule."
        )
    return step


def _read_special(kind: FieldKind, item: str) -> Part | None:
    if item in {"h", "r"} or item.startswith(("h(", "h/", "r(", "r/")):
        raise kind.refuse(
            f"Hashed and random values such as {_show(item)} are not supported. Use a number and set the schedule's "
            "jitter."
        )
    if kind is DAY_OF_MONTH:
        return _read_special_day_of_month(item)
    if kind is DAY_OF_WEEK:
        return _read_special_day_of_week(item)
    if "#" in item:
        raise kind.refuse(f"Invalid value {_show(item)}. '#' is only allowed in the day of week field. Use a number.")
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
        raise DAY_OF_MONTH.refuse(
            f"Invalid value {_show(item)}. Use L for the last day of the month, or 15W for the weekday nearest to the "
            "15th."
        )
    if "#" in item:
        raise DAY_OF_MONTH.refuse(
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
            raise DAY_OF_WEEK.refuse(
                f"Invalid value {_show(item)}. Use 1 to 5 after '#', as in mon#2 for the second Monday."
            )
        return Part(Form.NTH_WEEKDAY, first=weekday, nth=int(nth[2]))
    if item == "l" or re.fullmatch(r"[0-9a-z]+l", item):
        raise DAY_OF_WEEK.refuse(f"Invalid value {_show(item)}. Use L5 for the last Friday of the month.")
    return None


def _suggest_forward(kind: FieldKind, base: str, low: int, high: int) -> str:
    """The two ranges that the writer of a backward one, such as ``22-2``, may have meant."""
    low_text, _, high_text = base.partition("-")
    if kind is DAY_OF_WEEK:
        first, last = 1, 7  # a week is written from Monday to Sunday
    else:
        first, last = kind.lowest, kind.highest
    head = _spell(kind, last, base) if low == last else f"{low_text}-{_spell(kind, last, base)}"
    return f"{head},{high_text}" if high == first else f"{head},{_spell(kind, first, base)}-{high_text}"


def _spell(kind: FieldKind, number: int, like: str) -> str:
    """A number, as a name where ``like`` has names."""
    if like[0].isdigit():
        return str(number)
    return kind.names[(number - kind.first_name) % len(kind.names)]


def _show(text: str) -> str:
    return repr(text if len(text) <= 40 else text[:39] + "…")
