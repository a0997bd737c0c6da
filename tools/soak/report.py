"""Summarize the samples of a soak, even an incomplete one, and compare them with the goals."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from typing import Any

from example_project.bench.report import milliseconds
from tools.soak.plan import PHASES, Plan

type Figures = dict[str, Any]

_PEAKS = ("live_mb", "history_mb", "database_mb", "steady_worker_rss_mb", "killed_worker_rss_mb")
_FATAL = ("lost", "doubled", "unfinished")
_BAD_OUTCOMES = (*_FATAL, "wrong_final_state", "failed_enqueues")


@dataclass
class Results:
    """The raw measurements. ``claims`` has durations in seconds by phase. ``jobs`` is empty until all are counted."""

    server: Figures = field(default_factory=dict)
    burst_enqueues_per_second: int = 0
    kills: int = 0
    drain_seconds: int | None = None
    jobs: Figures = field(default_factory=dict)
    errors: list[str] = field(default_factory=list)
    samples: list[Figures] = field(default_factory=list)
    claims: dict[str, list[float]] = field(default_factory=dict)

    @property
    def has_passed(self) -> bool:
        return bool(self.jobs) and not self.errors and not any(self.jobs[name] for name in _FATAL)


def claim_percentiles(claims: Sequence[float]) -> Figures:
    percents = {"p50": 50, "p99": 99, "max": 100}
    return {f"claim_{name}_ms": milliseconds(claims, each) if claims else None for name, each in percents.items()}


def describe_sample(previous: Figures, sample: Figures) -> str:
    return (
        "{seconds:5.0f} s {phase}: {enqueues_per_second:,} enqueues/s, {completions_per_second:,} completions/s, "
        "claim p99 {claim_p99_ms} ms, live {live_mb:.0f} MB, history {history_mb:.0f} MB, "
        "RSS {steady_worker_rss_mb} MB, kills {kills}, dropped partitions {dropped_partitions}"
    ).format(**sample, **_rates(previous, sample))


def summarize(plan: Plan, results: Results) -> Figures:
    phases = {}
    for phase in PHASES:
        if samples := [each for each in results.samples if each["phase"] == phase]:
            previous = results.samples[results.samples.index(samples[0]) - 1]
            phases[phase] = {
                **_rates(previous, samples[-1]),
                **claim_percentiles(results.claims[phase]),
                **{f"peak_{name}": max(each[name] for each in samples) for name in _PEAKS},
                **{f"final_{name}": samples[-1][name] for name in ("live_mb", "history_mb")},
                **{name: samples[-1][name] - previous[name] for name in ("kills", "dropped_partitions")},
            }
    return {
        **asdict(plan),
        "passed": results.has_passed,
        "notes": plan.describe(),
        "phases": phases,
        "goals": [*_phase_goals(phases), *_growth_goals(results.samples), *_budget_goals(results.jobs)],
        **{name: value for name, value in vars(results).items() if name != "claims"},
    }


def render(report: Figures) -> str:
    phases = report["phases"]
    lines = ["", _pairs(report["server"]), *report["notes"], "", _row("open snapshot", list(phases))]
    lines += [_row(name, [each[name] for each in phases.values()]) for name in next(iter(phases.values()), ())]
    totals = {name: report[name] for name in ("minutes", "rate", "burst_enqueues_per_second", "drain_seconds")}
    lines += ["", _pairs(totals), _pairs(report["jobs"]) or "The jobs could not be counted.", ""]
    lines += [
        f"{'met' if each['met'] else 'MISSED':7}{each['goal']}: {_show(each['value'])}" for each in report["goals"]
    ]
    outcome = "PASSED: no job was lost or completed twice." if report["passed"] else "FAILED"
    return "\n".join([*lines, "", *report["errors"][:20], outcome])


def _rates(first: Figures, last: Figures) -> Figures:
    seconds = last["seconds"] - first["seconds"]
    return {
        "enqueues_per_second": round((last["enqueued"] - first["enqueued"]) / seconds),
        "completions_per_second": round((last["completed"] - first["completed"]) / seconds),
    }


def _at_least(name: str, value: float, goal: float) -> Figures:
    return {"goal": f"{name} >= {goal:,}", "value": round(value, 4), "met": value >= goal}


def _below(name: str, value: float | None, goal: float) -> Figures:
    """A value that could not be measured misses the goal."""
    return {"goal": f"{name} < {goal:,}", "value": value, "met": value is not None and value < goal}


def _phase_goals(phases: dict[str, Figures]) -> list[Figures]:
    goals = []
    for phase, figures in phases.items():
        rss = max(figures["peak_steady_worker_rss_mb"], figures["peak_killed_worker_rss_mb"])
        goals += [
            _at_least(f"{phase}: enqueues/s", figures["enqueues_per_second"], 10_000),
            _at_least(f"{phase}: completions/s", figures["completions_per_second"], 5000),
            _below(f"{phase}: claim p99 in ms", figures["claim_p99_ms"], 50),
            _below(f"{phase}: worker RSS in MB", rss or None, 100),
        ]
    return goals


def _growth_goals(samples: list[Figures]) -> list[Figures]:
    """A size is bounded if it has stopped growing. Constant growth from zero gives a ratio of 1.25."""
    split = len(samples) * 4 // 5
    goals = []
    for name in ("live_mb", "history_mb", "steady_worker_rss_mb"):
        sizes = [each[name] for each in samples]
        ratio = round(max(sizes[split:]) / max(sizes[:split]), 3) if any(sizes[:split]) else None
        goals.append(_below(f"bounded {name}: peak in the last fifth / earlier peak", ratio, 1.1))
    return goals


def _budget_goals(jobs: Figures) -> list[Figures]:
    if not jobs.get("enqueued"):
        return []
    bad = sum(jobs[name] for name in _BAD_OUTCOMES)
    repeated = jobs["lost_attempts"] + jobs["interrupted_attempts"]
    counts = {"% of jobs with the right outcome": bad, "% if lost and interrupted attempts count too": bad + repeated}
    return [
        _at_least(f"error budget: {name}", 100 - 100 * count / jobs["enqueued"], 99.95)
        for name, count in counts.items()
    ]


def _show(value: object) -> str:
    return f"{value:,}" if isinstance(value, int | float) else str(value or "-")


def _pairs(figures: Figures) -> str:
    return "; ".join(f"{name} {_show(value)}" for name, value in figures.items())


def _row(name: str, values: list[Any]) -> str:
    return f"{name:28}" + "".join(f"{_show(value):>12}" for value in values)
