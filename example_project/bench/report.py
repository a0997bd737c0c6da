"""The base class of benchmark reports, statistics for their samples, and the error for a run without a result."""

import math
import os
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median
from typing import Any

from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.store.gateway import Gateway


class BenchError(PgbrokerError):
    """The benchmark can't run here, or its result is invalid."""


@dataclass(frozen=True, kw_only=True)
class Report(ABC):
    """The environment of a benchmark, which the command fills in. Subclasses add the results as fields."""

    server_version: str = ""
    cpus: int = 0

    @abstractmethod
    def summary(self) -> str:
        """Return the results as one readable line."""


def read_environment(gateway: Gateway) -> dict[str, Any]:
    """Return the server's version and this machine's CPU count, as arguments for a ``Report``."""
    [(version,)] = gateway.connection.execute("show server_version", prepare=False).fetchall()
    return {"server_version": str(version).split()[0], "cpus": os.cpu_count() or 0}


def percentile(samples: Sequence[float], percent: float) -> float:
    """Return the nearest-rank percentile, or raise ``BenchError`` if there are no samples."""
    if not samples:
        raise BenchError("Part of the benchmark produced no samples. Run it for longer.")
    return sorted(samples)[max(math.ceil(len(samples) * percent / 100) - 1, 0)]


def milliseconds(seconds: Sequence[float], percent: float) -> float:
    """Return a percentile of durations in seconds, converted to milliseconds."""
    return round(percentile(seconds, percent) * 1000, 3)


def median_of(runs: Sequence[dict[str, float]], key: str) -> float:
    """Return the median of one value over all runs."""
    return median(run[key] for run in runs)


def rounded(run: dict[str, float]) -> dict[str, float]:
    """Round the values of one run to their meaningful digits."""
    return {key: round(value, 3 if key == "ratio" else 1) for key, value in run.items()}
