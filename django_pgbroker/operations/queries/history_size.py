"""Forecast the size of the history, and suggest how to reduce it. For the doctor, the dashboard and the alert."""

import json
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.formatting import counted, describe_seconds, gettext_noop
from django_pgbroker.domain.names import is_built_in
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.sizes import describe_bytes
from django_pgbroker.registry import registry
from django_pgbroker.store.gateway import CallerGateway, Gateway
from django_pgbroker.store.history_size import Growth, sample_history
from django_pgbroker.store.retention import complete_policy

LARGE_BYTES = 10 * 1024**3

#: A shorter history may be a trial or an import, so its forecast never counts as large.
_RELIABLE_SECONDS = 12 * 3_600

#: History that is never deleted is forecast for this long.
_UNLIMITED_DAYS = 365

_PARTITION_DAYS = {"day": 1, "week": 7, "month": 31}
_SUGGESTED_DAYS = 7
_SHOWN = 3

_IN_DECORATOR = gettext_noop("To drop its successes and their results, add this option:")
_IN_TASKS = gettext_noop("To drop its successes and their results, add this to JOB_OPTIONS in the OPTIONS of TASKS:")
_IN_RULES = gettext_noop('To delete it sooner, put this first in the list PGBROKER["RETENTION"]["rules"]:')
_NO_OPTION = gettext_noop("It already has the shortest retention. Use fewer jobs or smaller arguments.")


class Cause(NamedTuple):
    """A job type's part of the forecast. ``advice`` says where to put ``line``, the code that would reduce it."""

    job_type: str
    bytes: int
    advice: str
    line: str

    def describe(self) -> str:
        return f"{self.job_type}: {describe_bytes(self.bytes)}. {self.advice} {self.line}".rstrip()


class Forecast(NamedTuple):
    """The size in ``days``, at the rate of the last ``observed_seconds``. ``causes`` has the largest job types."""

    bytes: int
    days: int
    observed_seconds: float
    causes: list[Cause]

    @property
    def is_large(self) -> bool:
        return self.bytes >= LARGE_BYTES and self.observed_seconds >= _RELIABLE_SECONDS

    def describe(self) -> str:
        if not self.bytes:
            return "History isn't growing steadily."
        return (
            f"At the rate of the last {describe_seconds(self.observed_seconds)}, history will reach about "
            f"{describe_bytes(self.bytes)} within {counted(self.days, 'day')}."
        )


def read_forecast(database: str) -> Forecast:
    return forecast_history(open_caller_gateway(database))


def forecast_history(gateway: Gateway | CallerGateway) -> Forecast:
    with suppress(Exception):  # A task module that a bad deploy has broken must not stop the alerts about that deploy.
        registry.all()
    with registry.without_loading():
        settings = get_settings()
        policy = complete_policy(settings.retention_policy)
        # A partition stays until its newest job has expired.
        extra_days = _PARTITION_DAYS[settings.partition_period]
        days = policy.partition_days + extra_days if policy.partition_days else _UNLIMITED_DAYS
        sampled = sample_history(gateway, policy)
        by_type: dict[str, list[tuple[float, Growth]]] = defaultdict(list)
        for each in sampled:
            if size := _project(each, days):
                by_type[each.job_type].append((size, each))
        causes = [
            Cause(name, round(sum(size for size, _ in parts)), *_advise(max(parts, key=lambda part: part[0])[1], days))
            for name, parts in by_type.items()
        ]
    causes.sort(key=lambda cause: -cause.bytes)
    seconds = max((each.seconds for each in sampled), default=0.0)
    return Forecast(sum(cause.bytes for cause in causes), days, seconds, causes[:_SHOWN])


def _project(growth: Growth, days: int) -> float:
    declared = registry.find(growth.job_type)
    kept_share = 1 - growth.omittable if declared and declared.keep != "all" else 1
    kept_days = min(growth.rule_days + 1, days) if growth.rule_days else days  # Rules are applied daily.
    return _sum_without_burst(growth.slots) / growth.seconds * 86_400 * kept_days * kept_share


def _sum_without_burst(slots: Sequence[float]) -> float:
    """Cut a peak that doesn't repeat down to the next highest. It can straddle two slots."""
    ceiling = min(max([*slots[:start], *slots[start + 2 :]]) for start in range(len(slots) - 1))
    return sum(min(each, ceiling) for each in slots)


def _advise(growth: Growth, days: int) -> tuple[str, str]:
    """Suggest ``keep`` if the job type can use it and it would help, and otherwise a retention rule."""
    name, declared = growth.job_type, registry.find(growth.job_type)
    if (
        declared
        and declared.keep == "all"
        and growth.omittable >= 0.5
        and not (declared.is_atomic or is_built_in(name))
    ):
        if task := getattr(declared.handler, "task_declaration", None):  # Django 6.0's @task takes no extra options.
            return _IN_TASKS, f'"{task.task.module_path}": {{"keep": "failures"}}'
        return _IN_DECORATOR, declared.keep_example.format(name=declared.name)
    current = growth.rule_days or (days if growth.is_dead else get_settings().retention_policy.partition_days or days)
    if current == 1:
        return _NO_OPTION, ""
    outcome = {"outcome": "dead"} if growth.is_dead else {}
    shorter = _SUGGESTED_DAYS if current > _SUGGESTED_DAYS else 1
    return _IN_RULES, json.dumps({"job_type": name, **outcome, "days": shorter})
