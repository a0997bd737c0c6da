"""Summarize the results as Markdown."""

import statistics
from collections.abc import Iterable, Sequence
from typing import Any, TypedDict

#: The number of workers, and the jobs that they receive per second.
FLEETS = {f"fleet{workers}": (workers, rate) for workers, rate in ((1, 20), (20, 20), (50, 20), (6, 100))}
FLEET_TITLES = {"": "connections", "_idle": "idle CPU (%)", "_busy": "busy CPU (%)", "_wait": "median wait (ms)"}
FLEET_COLUMNS = {
    kind + suffix: f"Fleet of {workers} at {rate}/s: {title}"
    for kind, (workers, rate) in FLEETS.items()
    for suffix, title in FLEET_TITLES.items()
}
COLUMNS = {
    "single": "Single enqueue/s",
    "bulk": "Bulk enqueue/s",
    "noop": "No-op jobs/s",
    "orm": "ORM jobs/s",
    "wait": "20 ms jobs/s",
    "sequence": "One sequence: jobs/s",
    "pickup": "Median pickup (ms)",
    "trips": "Pickup (round trips)",
    "atomic_trips": "Pickup in a transaction (round trips)",
    "chain_trips": "Enqueue a chain (round trips)",
    "idle": "Idle transactions/s",
    "wal": "WAL bytes/job",
    "open": "Open transaction: jobs/s",
    "open_wait": "Open transaction: median wait (ms)",
    **FLEET_COLUMNS,
}
LOWER_IS_BETTER = ("pickup", "trips", "atomic_trips", "chain_trips", "idle", "wal", "open_wait", *FLEET_COLUMNS)
SUBJECTS = ("pgbroker", "pgbroker-failures", "pgbroker-large")
BASELINES = ("graphile", "graphile-large", "pgqueuer", "procrastinate")


class Row(TypedDict):
    label: str
    rounds: list[dict[str, Any]]
    errors: list[str]
    skipped: str


class Results(TypedDict):
    machine: str
    versions: dict[str, str]
    settings: dict[str, Any]
    rows: dict[str, Row]


def summarize_last_quarter(jobs: Iterable[Sequence[int]], start: int, seconds: int) -> dict[str, float]:
    """Return the rate and median wait of the jobs whose handler returned in the last quarter of a trial.

    Each job has the times when it was enqueued, started and finished. These and ``start`` are in microseconds.
    """
    first, last = start + seconds * 750_000, start + seconds * 1_000_000
    waits = [(started - enqueued) / 1000 for enqueued, started, finished in jobs if first <= finished < last]
    return {"open": len(waits) / (seconds / 4)} | ({"open_wait": statistics.median(waits)} if waits else {})


def medians(results: Results, column: str) -> dict[str, float]:
    """Return the median of each system that has a result in this column."""
    return {
        name: statistics.median(values)
        for name, row in results["rows"].items()
        if (values := [sample[column] for sample in row["rounds"] if column in sample])
    }


def number(value: float) -> str:
    return f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f}"


def table(results: Results) -> list[str]:
    columns = {title: values for column, title in COLUMNS.items() if (values := medians(results, column))}
    lines = [["System", *columns], ["---", *["---:"] * len(columns)]]
    for name, row in results["rows"].items():
        blank = "skipped" if row["skipped"] else "failed" if row["errors"] else "n/a"
        lines.append(
            [row["label"], *(number(values[name]) if name in values else blank for values in columns.values())]
        )
    return [f"| {' | '.join(cells)} |" for cells in lines]


def comparison(subject: Row, baseline: Row) -> list[str]:
    """List the ratios within each round, which vary less than the rates when the machine's speed drifts."""
    pairs = list(zip(subject["rounds"], baseline["rounds"], strict=True))
    lines = []
    for column, title in COLUMNS.items():
        if ratios := [ours[column] / theirs[column] for ours, theirs in pairs if column in ours and theirs.get(column)]:
            spread = f" ({min(ratios):.2f} to {max(ratios):.2f})" if len(ratios) > 1 else ""
            hint = ", lower is better" if column in LOWER_IS_BETTER else ""
            lines.append(f"- {title}: {statistics.median(ratios):.2f}x{spread}{hint}")
    heading = f"{subject['label']} relative to {baseline['label']} (median and range of the per-round ratios):"
    return [heading, "", *lines] if lines else []


def markdown(results: Results) -> str:
    rows = results["rows"]
    blocks = [
        table(results),
        [f"{row['label']} was skipped. {row['skipped']}" for row in rows.values() if row["skipped"]],
        [f"- {row['label']} failed in {error}" for row in rows.values() for error in row["errors"]],
        *(comparison(rows[ours], rows[peer]) for ours in SUBJECTS for peer in BASELINES if {ours, peer} <= set(rows)),
        [
            f"Machine: {results['machine']}.",
            f"Versions: {', '.join(f'{name} {version}' for name, version in results['versions'].items())}.",
            f"Settings: {', '.join(f'{name}={value}' for name, value in results['settings'].items())}.",
        ],
    ]
    return "\n\n".join("\n".join(block) for block in blocks if block)
