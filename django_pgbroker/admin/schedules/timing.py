"""Convert between the form's fields for when a schedule runs, and the options ``cron``, ``every`` and ``at``."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Any

from django_pgbroker.domain.schedules.simple_cron import WEEKDAYS, SimpleCron, read_simple_cron


class Repeat(StrEnum):
    WEEKLY = "weekly"
    MONTHLY = "monthly"
    INTERVAL = "interval"
    ONCE = "once"
    CRON = "cron"


#: The fields that each choice requires. It ignores those of the other choices.
REPEAT_FIELDS = {
    Repeat.WEEKLY: ("weekdays", "time"),
    Repeat.MONTHLY: ("month_day", "time"),
    Repeat.INTERVAL: ("every", "unit"),
    Repeat.ONCE: ("at",),
    Repeat.CRON: ("cron",),
}

UNIT_SECONDS = {"seconds": 1, "minutes": 60, "hours": 3_600, "days": 86_400, "weeks": 604_800}


def write_timing(definition: Mapping[str, Any]) -> dict[str, Any]:
    """Return the initial values of the simplest choice that fits a stored definition."""
    if type(every := definition.get("every")) is int:
        unit = next(unit for unit, size in reversed(UNIT_SECONDS.items()) if every % size == 0)
        return {"repeat": Repeat.INTERVAL, "every": every // UNIT_SECONDS[unit], "unit": unit}
    if "at" in definition:
        return {"repeat": Repeat.ONCE}
    if (simple := _find_simple_cron(definition)) is None:
        return {"repeat": Repeat.CRON}
    if simple.month_day:
        return {"repeat": Repeat.MONTHLY, "time": simple.at, "month_day": simple.month_day}
    return {"repeat": Repeat.WEEKLY, "time": simple.at, "weekdays": [day for day in WEEKDAYS if day in simple.weekdays]}


def read_timing(entered: Mapping[str, Any], stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options for valid fields. An expression keeps its spelling if its days and time are unchanged."""
    match Repeat(entered["repeat"]):
        case Repeat.INTERVAL:
            return {"every": entered["every"] * UNIT_SECONDS[entered["unit"]]}
        case Repeat.ONCE:
            return {"at": entered["at"]}
        case Repeat.CRON:
            return {"cron": entered["cron"]}
        case Repeat.WEEKLY:
            simple = SimpleCron(entered["time"], weekdays=frozenset(entered["weekdays"]))
        case Repeat.MONTHLY:
            simple = SimpleCron(entered["time"], month_day=entered["month_day"])
    return {"cron": stored["cron"] if simple == _find_simple_cron(stored) else simple.expression, "has_seconds": False}


def _find_simple_cron(definition: Mapping[str, Any]) -> SimpleCron | None:
    return None if definition.get("has_seconds") else read_simple_cron(definition.get("cron"))
