"""Draw a time series with pygal, as inline SVG that ``dashboard.css`` styles."""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from django.utils.safestring import SafeString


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
    import pygal  # noqa: PLC0415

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
