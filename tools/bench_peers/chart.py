"""Draw the results as a static SVG image with one bar chart per column."""

from collections.abc import Iterator
from html import escape

from tools.bench_peers.report import COLUMNS, FLEET_COLUMNS, LOWER_IS_BETTER, SUBJECTS, Results, medians, number

PANEL_WIDTH = 475
LABEL_WIDTH = 240
BAR_WIDTH = 170
LINE_HEIGHT = 20
WITH_FEW_PEERS = ("atomic_trips", "chain_trips", *FLEET_COLUMNS)


def panel(results: Results, column: str) -> Iterator[str]:
    values = medians(results, column)
    direction = "lower" if column in LOWER_IS_BETTER else "higher"
    yield f'<text x="12" y="24"><tspan font-weight="bold">{COLUMNS[column]}</tspan>, {direction} is better</text>'
    for line, name in enumerate(sorted(values, key=values.__getitem__, reverse=direction == "higher")):
        y = 48 + line * LINE_HEIGHT
        width = max(1, round(BAR_WIDTH * values[name] / (max(values.values()) or 1)))
        color = "#0c6b4b" if name in SUBJECTS else "#9aa5b1"
        yield f'<text x="{LABEL_WIDTH - 6}" y="{y}" text-anchor="end">{escape(results["rows"][name]["label"])}</text>'
        yield f'<rect x="{LABEL_WIDTH}" y="{y - 12}" width="{width}" height="15" fill="{color}"/>'
        yield f'<text x="{LABEL_WIDTH + width + 5}" y="{y}">{number(values[name])}</text>'


def svg(results: Results) -> str:
    columns = [column for column in COLUMNS if medians(results, column) and column not in WITH_FEW_PEERS]
    panel_height = 48 + LINE_HEIGHT * len(results["rows"])
    width, height = 2 * PANEL_WIDTH, (len(columns) + 1) // 2 * panel_height
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" height="{height}"',
        ' role="img" font-family="sans-serif" font-size="13" fill="#1f2933">',
        "<title>django_pgbroker compared with other job queues</title>",
        '<rect width="100%" height="100%" fill="white"/>',
    ]
    for index, column in enumerate(columns):
        x, y = index % 2 * PANEL_WIDTH, index // 2 * panel_height
        lines += [f'<g transform="translate({x} {y})">', *panel(results, column), "</g>"]
    return "\n".join([*lines, "</svg>\n"])
