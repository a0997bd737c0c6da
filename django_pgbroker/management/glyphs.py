"""Draw bars and sparklines with characters."""

from collections.abc import Sequence

_EIGHTHS = " ▏▎▍▌▋▊▉█"
_LEVELS = "▁▂▃▄▅▆▇█"
_PLAIN_LEVELS = "_.:-=+*#"


def draw_bar(value: float, maximum: float, width: int, *, is_plain: bool) -> str:
    """Draw a bar that is ``width`` characters long at ``maximum``. Any positive value is visible."""
    if value <= 0 or maximum <= 0:
        return ""
    eighths = max(1, round(min(value / maximum, 1.0) * width * 8))
    if is_plain:
        return "#" * max(1, eighths // 8)
    full, rest = divmod(eighths, 8)
    return _EIGHTHS[8] * full + (_EIGHTHS[rest] if rest else "")


def draw_curve(values: Sequence[int | None], width: int, *, is_plain: bool) -> str:
    """Draw the last ``width`` values, scaled from zero to the largest. ``None`` leaves a gap."""
    levels = _PLAIN_LEVELS if is_plain else _LEVELS
    shown = list(values)[-width:]
    maximum = max((value for value in shown if value), default=0)
    top = len(levels) - 1
    return "".join(
        " " if value is None else levels[0 if not maximum else -(-value * top // maximum)] for value in shown
    )
