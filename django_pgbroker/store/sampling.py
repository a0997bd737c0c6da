"""Sample queue depths, and delete old statistics."""

from django_pgbroker.store.gateway import CallerGateway, Gateway, Row

#: A sampled count that equals this bound means "this many or more".
COUNT_BOUND = 100_001

#: The number of pending jobs, in claim order, that are scanned for the oldest one.
AGE_ROWS = 1_000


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


def prune_stats(gateway: Gateway, batch: int) -> int:
    """Delete up to ``batch`` per-minute statistics that are older than seven days, and return their number."""
    return gateway.execute("prune_stats", {"batch": batch})
