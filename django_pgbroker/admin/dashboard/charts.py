"""The four charts of the dashboard, each with its totals."""

from collections.abc import Mapping, Sequence
from datetime import timedelta
from itertools import pairwise
from typing import Any, NamedTuple

from django.utils import dateformat, timezone
from django.utils.translation import gettext as _

from django_pgbroker.admin.dashboard.svg import draw_chart
from django_pgbroker.admin.display import NOTHING
from django_pgbroker.admin.viewer import Viewer
from django_pgbroker.domain.durations import describe_seconds
from django_pgbroker.domain.states import FAILURES, JobState, Outcome
from django_pgbroker.models import ArchivedJob, Execution
from django_pgbroker.models.state_labels import state_label
from django_pgbroker.operations.activity import Activity
from django_pgbroker.presenters.text import format_count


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
