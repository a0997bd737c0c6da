"""Parse the durations that people type, in the admin and on the command line."""

import re

_UNITS = {
    **dict.fromkeys(("s", "sec", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hour", "hours"), 3_600),
    **dict.fromkeys(("d", "day", "days"), 86_400),
    **dict.fromkeys(("w", "week", "weeks"), 604_800),
}
_PART = re.compile(r"([0-9]{1,100})\s*([a-z]+)\s*")
_DURATION = re.compile(rf"(?:{_PART.pattern})+")


def parse_seconds(text: str) -> int | None:
    """Return the seconds in a text such as ``90s``, ``1 day`` or ``1 h 30 min``, or ``None`` if it is no duration.

    Check the range before you create a ``timedelta``, which cannot hold every result.
    """
    parts = _PART.findall(text) if _DURATION.fullmatch(text.strip()) else []
    if not parts or any(unit not in _UNITS for _, unit in parts):
        return None
    return sum(int(number) * _UNITS[unit] for number, unit in parts)
