"""Sample the recent history. The cost doesn't depend on its size, and no planner statistics are needed."""

from typing import NamedTuple

from django_pgbroker.domain.retention import RetentionPolicy
from django_pgbroker.store.gateway import CallerGateway, Gateway

#: Long enough for a nightly batch to repeat.
_DAYS = 3
_MIN_SECONDS = 600.0
_SLOTS = 6

_SAMPLED_PAGES = 1_000
_INSPECTED_JOBS = 500


class Growth(NamedTuple):
    """The history that similar jobs of one type have written.

    Attributes:
        rule_days: The period after which their rows are deleted, or ``None`` if they stay as long as their partition.
        omittable: The share of the jobs that ``keep="failures"`` would omit.
        slots: The bytes in each equal part of the last ``seconds``.
    """

    job_type: str
    is_dead: bool
    rule_days: int | None
    seconds: float
    omittable: float
    slots: list[float]


def sample_history(gateway: Gateway | CallerGateway, policy: RetentionPolicy) -> list[Growth]:
    [(pages,)] = gateway.fetch("count_recent_pages", {"days": _DAYS})
    if not pages:
        return []
    params = {
        "days": _DAYS, "share": min(_SAMPLED_PAGES / pages, 1.0), "slots": _SLOTS, "min_seconds": _MIN_SECONDS,
        "inspected": _INSPECTED_JOBS, "policy": policy.as_json(),
    }  # fmt: skip
    found = []
    for *fields, slots, sizes in gateway.fetch("sample_history", params):
        by_slot = dict.fromkeys(range(1, _SLOTS + 1), 0.0) | dict(zip(slots, sizes, strict=True))
        found.append(Growth._make([*fields, list(by_slot.values())]))
    return found
