"""Sample queue depths, and summarize, read and delete execution statistics."""

from django_pgbroker.domain.activity import RANGES, Resolution
from django_pgbroker.domain.retention import DEFAULT_SHORT_DAYS
from django_pgbroker.store.gateway import CallerGateway, Gateway, Row

#: A sampled count that equals this bound means "this many or more".
COUNT_BOUND = 100_001

#: The number of pending jobs, in claim order, that are scanned for the oldest one.
AGE_ROWS = 1_000

#: The maximum number of rows that a chart reads from the minutes that aren't summarized yet.
RECENT_ROWS = 20_000

_STEPS = [each.step_seconds for each in RANGES.values()]

#: The parameters of the fragment ``summary_cutoff``.
SUMMARY_PARAMS = {"steps": _STEPS, "points": max(each.points for each in RANGES.values())}


def sample_queues(gateway: Gateway, batch: int, max_age_seconds: float) -> int:
    """Store the counts by state and the oldest pending time of up to ``batch`` queues, and return their number.

    Queues sampled within ``max_age_seconds`` are skipped, so that several processes don't repeat the work.
    """
    return gateway.execute(
        "sample_queues",
        {"batch": batch, "max_age_seconds": max_age_seconds, "bound": COUNT_BOUND, "head": AGE_ROWS},
    )


def measure_queues(gateway: CallerGateway, bound: int) -> list[Row]:
    """Sample every queue without storing the result, counting up to ``bound`` jobs per state."""
    return gateway.fetch("measure_queues", {"bound": bound, "head": bound})


def prune_stats(gateway: Gateway, batch: int, days: int = DEFAULT_SHORT_DAYS) -> int:
    """Delete up to ``batch`` per-minute statistics that are older than ``days``, and return their number."""
    return gateway.execute("prune_stats", {"batch": batch, "days": days})


def prune_stat_summary(gateway: Gateway, days: int) -> None:
    gateway.execute("prune_stat_summary", {**SUMMARY_PARAMS, "days": days})


def summarize_stats(gateway: Gateway, batch: int, days: int = DEFAULT_SHORT_DAYS) -> int:
    """Summarize about ``batch`` rows of ``stat_minute``, and return how many. Only one caller may run at a time."""
    [(count,)] = gateway.fetch("summarize_stats", {"batch": batch, "steps": _STEPS})
    if count:
        prune_stat_summary(gateway, days)
    return int(count)


def aggregate_stat_deltas(gateway: Gateway, batch: int) -> int:
    """Add up to ``batch`` rows of ``stat_delta`` to the totals, and return how many."""
    return int(gateway.fetch_one("aggregate_stat_deltas", {"batch": batch})[0])


def read_activity_rows(
    gateway: Gateway | CallerGateway, resolution: Resolution, queue_id: int | None, tenant_ids: list[int] | None = None
) -> list[Row]:
    step, points = resolution
    params = {"step": step, "points": points, "queue_id": queue_id or 0, "bound": RECENT_ROWS}
    if tenant_ids is not None:
        return gateway.fetch("read_tenant_activity", {**params, "tenant_ids": tenant_ids})
    return gateway.fetch("read_activity", params)
