"""Draw a schedule's last weeks as a calendar heatmap. Each day is coloured by its worst outcome."""

from django.utils import dateformat
from django.utils.dates import WEEKDAYS_ABBR
from django.utils.html import format_html, format_html_join
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _

from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.schedules.history import Heatmap, HeatmapDay

#: A symbol for each outcome, so that the meaning doesn't depend on colour.
_SYMBOLS = {"made": "", "failed": "!", "missed": "?", "skipped": "\N{EN DASH}"}

#: The number of shades, which show a day's count relative to the busiest day.
_SHADES = 3

#: A date label is as wide as two columns, so only every third week gets one.
_WEEKS_PER_LABEL = 3


def draw_heatmap(heatmap: Heatmap) -> SafeString:
    """Draw one column per week, with Monday at the top. Each cell also has a text description."""
    max_count = max((_count(day) for day in heatmap.days), default=0)
    # Position the first cell in its weekday's row. The others follow it.
    first = f" pgb-from-{heatmap.days[0].day.isoweekday()}"
    dated = [day for day in heatmap.days if day.day.weekday() == 0][::_WEEKS_PER_LABEL]
    cells = [
        (_draw_day(day, max_count, "" if number else first, is_dated=day in dated),)
        for number, day in enumerate(heatmap.days)
    ]
    used = {day.worst for day in heatmap.days}
    legend = format_html_join(
        "",
        '<li><span class="pgb-day pgb-day-{}" aria-hidden="true">{}</span> {}</li>',
        ((outcome, sign, state_label(outcome)) for outcome, sign in _SYMBOLS.items() if outcome in used),
    )
    label = _("Occurrences by day, from %(first)s to %(last)s") % {
        "first": heatmap.days[0].day,
        "last": heatmap.days[-1].day,
    }
    # The stylesheet shows these beside the rows.
    weekdays = "\n".join(str(WEEKDAYS_ABBR[weekday]) for weekday in (0, 2, 4))
    return format_html(
        '<ol class="pgb-strip" aria-label="{}" data-weekdays="{}">{}</ol><ul class="pgb-legend">{}</ul>',
        label, weekdays, format_html_join("", "{}", cells), legend,
    )  # fmt: skip


def _draw_day(day: HeatmapDay, max_count: int, position_class: str, *, is_dated: bool) -> SafeString:
    description = f"{dateformat.format(day.day, 'D')} {day.sentence}"
    date = dateformat.format(day.day, "j M")
    label = format_html('<span class="pgb-date" aria-hidden="true">{}</span>', date) if is_dated else ""
    if day.worst == "none":
        return format_html(
            '<li class="pgb-day{}" title="{}"><span class="pgb-unseen">{}</span>{}</li>',
            position_class,
            description,
            description,
            label,
        )
    shade = min(1 + _SHADES * _count(day) // (max_count + 1), _SHADES)
    return format_html(
        '<li class="pgb-day pgb-day-{} pgb-shade-{}{}" title="{}"><span aria-hidden="true">{}</span>'
        '<span class="pgb-unseen">{}</span>{}</li>',
        day.worst, shade, position_class, description, _SYMBOLS[day.worst], description, label,
    )  # fmt: skip


def _count(day: HeatmapDay) -> int:
    return day.made + day.missed + day.skipped
