"""The last weeks of a schedule as a calendar: a cell a day, coloured by the worst that happened in it."""

from django.utils import dateformat
from django.utils.dates import WEEKDAYS_ABBR
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _

from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.schedules.schedule_history import HeatStrip, StripDay

#: What a cell says without its colour, by the worst of its day.
_SIGNS = {"made": "", "failed": "!", "missed": "?", "skipped": "\N{EN DASH}"}

#: Shades of a day by how much of the busiest day it had.
_SHADES = 3

#: A date is as wide as two columns, so one stands above every third.
_WEEKS_A_DATE = 3


def draw_strip(strip: HeatStrip) -> SafeString:
    """A column is a week, Monday on top; every cell says in words what its colour says."""
    most = max((_count(day) for day in strip.days), default=0)
    # the first cell says in which row it stands, and the others follow
    first = f" pgb-from-{strip.days[0].day.isoweekday()}"
    dated = [day for day in strip.days if day.day.weekday() == 0][::_WEEKS_A_DATE]
    cells = [
        (_draw_day(day, most, "" if number else first, is_dated=day in dated),) for number, day in enumerate(strip.days)
    ]
    used = {day.worst for day in strip.days}
    legend = format_html_join(
        "",
        '<li><span class="pgb-day pgb-day-{}" aria-hidden="true">{}</span> {}</li>',
        ((word, sign, state_label(word)) for word, sign in _SIGNS.items() if word in used),
    )
    label = _("Occurrences by day, from %(first)s to %(last)s") % {
        "first": strip.days[0].day,
        "last": strip.days[-1].day,
    }
    # The stylesheet shows these beside the rows.
    weekdays = "\n".join(str(WEEKDAYS_ABBR[weekday]) for weekday in (0, 2, 4))
    return format_html(
        '<ol class="pgb-strip" aria-label="{}" data-weekdays="{}">{}</ol><ul class="pgb-legend">{}</ul>',
        label, weekdays, format_html_join("", "{}", cells), legend,
    )  # fmt: skip


def _draw_day(day: StripDay, most: int, where: str, *, is_dated: bool) -> SafeString:
    words = f"{dateformat.format(day.day, 'D')} {day.sentence}"
    date = dateformat.format(day.day, "j M")
    label = format_html('<span class="pgb-date" aria-hidden="true">{}</span>', date) if is_dated else ""
    if day.worst == "none":
        return format_html(
            '<li class="pgb-day{}" title="{}"><span class="pgb-unseen">{}</span>{}</li>', where, words, words, label
        )
    shade = min(1 + _SHADES * _count(day) // (most + 1), _SHADES)
    return format_html(
        '<li class="pgb-day pgb-day-{} pgb-shade-{}{}" title="{}"><span aria-hidden="true">{}</span>'
        '<span class="pgb-unseen">{}</span>{}</li>',
        day.worst, shade, where, words, _SIGNS[day.worst], words, label,
    )  # fmt: skip


def _count(day: StripDay) -> int:
    return day.made + day.missed + day.skipped
