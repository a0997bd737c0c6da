"""Spans and times as people write them in the forms of schedules: ``90 s``, ``1 h 30 min``, ``2026-05-05 12:00``."""

import re
from datetime import UTC, datetime, timedelta

from django import forms
from django.utils.translation import gettext as _

from django_pgbroker.domain.errors import InvalidSchedule
from django_pgbroker.domain.schedules.time_zones import find_zone
from django_pgbroker.domain.schedules.wall_time import FIRST_YEAR, LAST_YEAR, MissingTime, RepeatedTime, resolve

_UNITS = {"d": 86_400, "h": 3_600, "min": 60, "s": 1}
_MEANINGS = {"": 1, "m": 60, "w": 604_800, **_UNITS}
_PART = re.compile(r"(\d{1,9})\s*([a-z]*)")
_SPAN = re.compile(rf"(?:{_PART.pattern}\s*)+")


class SpanField(forms.CharField):
    """A duration such as ``1 h 30 min``, between ``shortest`` and ``longest``. Cleans to seconds or ``None``."""

    def __init__(self, shortest: timedelta, longest: timedelta, **options: object) -> None:
        self.shortest, self.longest = shortest, longest
        widget = forms.TextInput(attrs={"autocomplete": "off", "class": "pgb-short"})
        super().__init__(required=False, widget=widget, max_length=60, **options)  # type: ignore[arg-type]

    def clean(self, value: object) -> int | None:
        text = super().clean(value)
        if not text:
            return None
        seconds = read_span(text)
        if not self.shortest <= timedelta(seconds=seconds) <= self.longest:
            bounds = {"shortest": write_span(self.shortest), "longest": write_span(self.longest)}
            raise forms.ValidationError(_("Enter a duration from %(shortest)s to %(longest)s.") % bounds)
        return seconds


def read_span(text: str) -> int:
    """Parse a duration to seconds, or raise ``ValidationError``."""
    lowered = text.strip().lower()
    parts = _PART.findall(lowered) if _SPAN.fullmatch(lowered) else []
    if not parts or any(unit not in _MEANINGS for _number, unit in parts):
        raise forms.ValidationError(_("Enter a valid duration, such as 90 s, 15 min, 6 h or 1 d."))
    return sum(int(number) * _MEANINGS[unit] for number, unit in parts)


def write_span(span: timedelta) -> str:
    """Format a duration without rounding, so that it parses to the same value: ``1 d 6 h``."""
    words, seconds = [], int(span.total_seconds())
    for unit, size in _UNITS.items():
        number, seconds = divmod(seconds, size)
        if number:
            words.append(f"{number} {unit}")
    return " ".join(words) or "0 s"


def read_time(text: str, zone: str) -> datetime:
    """Parse a time to UTC. Without an offset it is in ``zone``, and must be neither missing nor ambiguous there."""
    try:
        found = datetime.fromisoformat(text.strip())
    except ValueError:
        raise forms.ValidationError(_("Enter a valid date and time, such as 2026-05-05 12:00.")) from None
    if not FIRST_YEAR <= found.year < LAST_YEAR:
        raise forms.ValidationError(
            _("Enter a year from %(first)s to %(last)s.") % {"first": FIRST_YEAR, "last": LAST_YEAR - 1}
        )
    if found.utcoffset() is not None:
        return found.astimezone(UTC)
    instants = resolve(found, zone, MissingTime.SKIP, RepeatedTime.BOTH)
    if not instants:
        message = _("This time does not exist in %(zone)s because of a clock change. Enter another time.")
        raise forms.ValidationError(message % {"zone": zone})
    if len(instants) > 1:
        first, second = (write_time(each, zone) for each in instants)
        message = _("This time occurs twice in %(zone)s. Enter %(first)s or %(second)s.")
        raise forms.ValidationError(message % {"zone": zone, "first": first, "second": second})
    return instants[0]


def write_time(instant: datetime, zone: str) -> str:
    """Format a time in ``zone`` with its offset, or in UTC if that zone no longer exists."""
    try:
        local = instant.astimezone(find_zone(zone))
    except InvalidSchedule:
        local = instant.astimezone(UTC)
    return local.isoformat(sep=" ")
