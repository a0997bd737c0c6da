"""The dashboard's charts and their totals. pygal draws them as inline SVG, which ``dashboard.css`` styles."""

import math
from collections.abc import Callable, Mapping, Sequence
from datetime import timedelta
from itertools import pairwise
from typing import Any, NamedTuple

from django.utils import dateformat, timezone
from django.utils.safestring import SafeString
from django.utils.translation import gettext as _

from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.display import NOTHING
from django_pgbroker.domain.formatting import describe_seconds
from django_pgbroker.domain.states import FAILURES, JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.queries.activity import Activity
from django_pgbroker.presenters.text import format_count


def draw_chart(
    description: str,
    series: Mapping[str, Sequence[float | None]],
    times: Sequence[str],
    ticks: Sequence[str],
    *,
    format_value: Callable[[float], str],
    is_count: bool,
) -> SafeString:
    """Return stacked bars for counts, or lines for durations in seconds.

    Args:
        description: The text for screen readers.
        series: The values, by name.
        times: The time of each value, for its tooltip.
        ticks: The axis label of each value, or an empty string.
    """
    import pygal

    columns = [[value or 0 for value in column] for column in zip(*series.values(), strict=True)]
    highest = max(sum(column) if is_count else max(column) for column in columns)
    levels = _grid_levels(highest, is_count=is_count)
    chart = (pygal.StackedBar if is_count else pygal.Line)(
        width=440,
        height=150,
        margin=6,
        margin_right=18,
        js=[],
        css=[],
        show_legend=False,
        disable_xml_declaration=True,
        allow_interruptions=True,
        dots_size=1.4,
        truncate_label=-1,
        x_labels=ticks,
        x_labels_major=list(filter(None, ticks)),
        show_minor_x_labels=False,
        range=(0, levels[-1]),
        y_labels=[{"value": level, "label": format_value(level) if level else "0"} for level in levels],
    )
    for name, values in series.items():
        points = [
            None if value is None else {"value": value, "label": f"{time} · {name}: {format_value(value)}"}
            for time, value in zip(times, values, strict=True)
        ]
        chart.add(name, points)
    chart.add_xml_filter(lambda root: _make_inline(root, description))
    return SafeString(chart.render())


def _grid_levels(highest: float, *, is_count: bool) -> list[float]:
    """Return up to five round values from zero to at least ``highest``."""
    steps: list[float] = [factor * 10**power for power in range(16) for factor in (1, 2, 5)]
    if not is_count:
        steps = [each / 1000 for each in steps[:13]] + [30, 60, 120, 300, 600, 1800] + [each * 3600 for each in steps]
    step = next(each for each in steps if each * 4 >= highest)
    return [step * index for index in range(max(math.ceil(highest / step), 1) + 1)]


def _make_inline(root: Any, description: str) -> Any:
    """Remove pygal's scripts and styles, which a strict CSP blocks, and use the browser's tooltips instead."""
    for parent in list(root.iter()):
        for child in list(parent):
            if child.tag == "desc" and child.get("class") == "label":
                child.tag = "title"
            elif child.tag not in {"g", "path", "rect", "circle", "text"} or child.get("style"):
                parent.remove(child)
    del root.attrib["id"]
    root.set("role", "img")
    root.set("aria-label", description)
    return root


class Series(NamedTuple):
    """One colour of a chart. ``total`` is its value for the whole range, linked to the jobs."""

    name: str
    values: Sequence[float | None]
    total: str


class Chart(NamedTuple):
    slug: str
    title: str
    unit: str
    series: Sequence[Series]
    svg: str


def build_charts(viewer: Viewer, activity: Activity, filters: Mapping[str, Any]) -> list[Chart]:
    """Return the four charts. ``filters`` are the query parameters that select their range and queue in a list."""
    times, ticks = _label_times(activity)

    def count(outcome: Outcome) -> Series:
        total = format_count(activity.total.outcomes[outcome])
        return Series(
            state_label(outcome.label),
            [step.outcomes[outcome] or None for step in activity.steps.values()],
            viewer.link(total, ArchivedJob, state=JobState.COMPLETED.value, **filters)
            if outcome is Outcome.COMPLETED
            else viewer.link(total, Execution, outcome=outcome.value, **filters),
        )

    def percentile(measure: str, percent: int) -> Series:
        total = activity.total.durations[measure].percentile(percent)
        return Series(
            f"p{percent}",
            [step.durations[measure].percentile(percent) for step in activity.steps.values()],
            NOTHING if total is None else viewer.link(describe_seconds(total), Execution, **filters),
        )

    def chart(slug: str, title: str, unit: str, series: list[Series]) -> Chart:
        is_count, svg = slug not in activity.total.durations, ""
        if any(value is not None for each in series for value in each.values):
            svg = draw_chart(
                f"{title}, {unit}",
                {each.name: each.values for each in series},
                times,
                ticks,
                format_value=lambda value: format_count(int(value)) if is_count else describe_seconds(value),
                is_count=is_count,
            )
        return Chart(slug, title, unit, series, svg)

    step = {"step": describe_seconds(activity.step.total_seconds())}
    return [
        chart("throughput", _("Throughput"), _("jobs per %(step)s") % step, [count(Outcome.COMPLETED)]),
        chart("failures", _("Failures"), _("attempts per %(step)s") % step, [count(each) for each in FAILURES]),
        *[
            chart(measure, title, _("estimated"), [percentile(measure, percent) for percent in (50, 95, 99)])
            for measure, title in (("wait", _("Wait time")), ("run", _("Run time")))
        ],
    ]


def _label_times(activity: Activity) -> tuple[list[str], list[str]]:
    """Return the tooltip and the axis label of each step, in the current time zone."""
    times = [timezone.localtime(each) for each in activity.steps]
    spacing = max(activity.step * 12 // timedelta(minutes=1), 15)
    tick_format = "D j" if spacing >= 24 * 60 else "H:i"
    slots = [(each.date(), (each.hour * 60 + each.minute) // spacing) for each in times]
    ticks = [
        dateformat.format(time, tick_format) if before != slot else ""
        for time, (before, slot) in zip(times[1:], pairwise(slots), strict=True)
    ]
    return [dateformat.format(each, "D H:i") for each in times], ["", *ticks]
