"""The timeline of a soak and the Django settings of its processes."""

from dataclasses import dataclass
from typing import Any

#: The minute at which each phase of a 30-minute run ends. The snapshot is open in "during".
PHASES = {"before": 8, "during": 18, "after": 30}


@dataclass(frozen=True)
class Plan:
    """Durations scale with ``minutes``, down to a minimum that still works. ``rate`` caps the enqueues per second."""

    minutes: float
    rate: float | None = None

    def scale(self, seconds: float, minimum: float = 0) -> float:
        """Convert a duration in a 30-minute run to this run."""
        return max(seconds * self.minutes / 30, minimum)

    @property
    def backlog(self) -> int:
        return min(int(self.rate * 5) + 1, 100_000) if self.rate else 100_000

    @property
    def kill_seconds(self) -> float:
        return self.scale(90, minimum=10)

    @property
    def lease_seconds(self) -> float:
        return min(self.scale(50, minimum=5), 50)

    @property
    def partition_seconds(self) -> float:
        return self.scale(60, minimum=2)

    @property
    def retention_seconds(self) -> float:
        return 2 * self.partition_seconds

    @property
    def retention_interval_seconds(self) -> float:
        return self.partition_seconds / 4

    def settings(self, database: dict[str, Any]) -> dict[str, Any]:
        """Return the settings of a project that contains only the job queue."""
        return {
            "DATABASES": {"default": database},
            "INSTALLED_APPS": ["django_pgbroker"],
            "TIME_ZONE": "UTC",
            "PGBROKER": {
                "LEASE_SECONDS": self.lease_seconds,
                "HEARTBEAT_SECONDS": self.lease_seconds / 5,
                "QUARANTINE_TYPE_AFTER_DEATHS": None,
                "REINDEX_HOUR": None,
            },
        }

    def describe(self) -> list[str]:
        """Return the ways in which the run differs from a default installation."""
        return [
            f"Time is compressed: history partitions cover {self.partition_seconds:g} s, are created in advance, and "
            f"expire after {self.retention_seconds:g} s, once their jobs are counted.",
            f"The workers' retention task drops them. It runs every {self.retention_interval_seconds:g} s, without the "
            "one-day minimum age.",
            f"Leases last {self.lease_seconds:g} s. Job type quarantine is off, because the kills would trigger it. "
            "Scheduled reindexing is off.",
            "Claims are timed on the server. Worker RSS includes a few MB of measuring code.",
        ]
