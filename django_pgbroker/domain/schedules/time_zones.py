"""Validate the time zone of a schedule, which must be an IANA location or UTC."""

from collections.abc import Callable
from difflib import get_close_matches
from functools import cache, lru_cache
from zoneinfo import ZoneInfo, available_timezones

from django_pgbroker.domain.errors import InvalidSchedule, show_value
from django_pgbroker.domain.validation import plain

UTC_NAME = "UTC"


class DefaultZone:
    """The time zone of a cron schedule that has no ``tz``."""

    #: Returns the ``TIME_ZONE`` setting. A higher layer sets it, because this one cannot import Django.
    read_setting: Callable[[], object]

    @classmethod
    def name(cls) -> str:
        setting = plain(cls.read_setting())
        try:
            return find_zone(UTC_NAME if setting == "Etc/UTC" else setting).key
        except InvalidSchedule:
            raise InvalidSchedule(
                "tz",
                f"Schedules cannot use the TIME_ZONE setting {show_value(setting)} because it is not a location. "
                "Set tz on the schedule, such as tz='Europe/Berlin' or tz='UTC'.",
            ) from None


@lru_cache(maxsize=1024)
def _find_zone(name: str) -> ZoneInfo:
    if name == UTC_NAME:
        return ZoneInfo(UTC_NAME)
    if name in list_zones():
        return ZoneInfo(name)
    raise InvalidSchedule("zone", f"Invalid time zone {show_value(name)}. {_explain(name)}")


def find_zone(name: object) -> ZoneInfo:
    """Return the time zone with this IANA name, or raise ``InvalidSchedule`` with similar names.

    Abbreviations (``EST``), fixed offsets (``Etc/GMT+5``) and legacy names (``Japan``) are rejected. The first two
    ignore daylight saving time, and all three have an equivalent location.
    """
    if type(name) is not str:
        raise InvalidSchedule(
            "zone", f"The time zone must be a string such as 'Europe/Berlin' or 'UTC', got {show_value(name)}."
        )
    return _find_zone(name)


@cache
def list_zones() -> frozenset[str]:
    """Return the names that ``find_zone()`` accepts, from this machine's time zone database."""
    places = {name for name in available_timezones() if "/" in name and not name.startswith(("Etc/", "SystemV/"))}
    return frozenset(places | {UTC_NAME})


def _explain(name: str) -> str:
    lowered = name[:100].strip().lower()
    if lowered.removeprefix("etc/") in {"utc", "uct", "gmt", "zulu", "z", "universal", "greenwich", "gmt0"}:
        return "Use 'UTC'."
    similar = _find_similar(lowered)
    if similar:
        return f"Did you mean {' or '.join(map(repr, similar))}?"
    if name in available_timezones() or lowered.startswith(("etc/gmt", "gmt", "utc", "+", "-")):
        return "Abbreviations, fixed offsets and legacy names are not supported. Use a name such as 'America/New_York'."
    return "Use an IANA name such as 'Europe/Berlin', or 'UTC'."


def _find_similar(lowered: str) -> list[str]:
    by_lower = {zone.lower(): zone for zone in sorted(list_zones()) if zone != UTC_NAME}
    found = get_close_matches(lowered.replace(" ", "_"), by_lower, n=3, cutoff=0.75)
    if not found and len(lowered) > 3:
        # Try the name as a city without its region, or as a legacy country name.
        found = [each for each in by_lower if each.rpartition("/")[2] == lowered.replace(" ", "_")][:3]
    return [by_lower[each] for each in found]
