"""Measure a scheduler tick against its bare SQL, the calculation of next run times, and an idle tick."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from time import perf_counter

from django.db import connections, transaction

from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.operations.schedules.scheduler import create_due_occurrences
from django_pgbroker.operations.schedules.tick_transaction import MAX_PLAIN_OCCURRENCES
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.schedules.occurrences import has_due_schedules
from example_project.bench.baselines import record_statements
from example_project.bench.handlers import ARGUMENTS
from example_project.bench.report import BenchError, Report, median_of, milliseconds, rounded
from example_project.bench.resource_usage import fetch_value
from example_project.bench.scratch import JOB_TYPE

_IDLE_TICKS = 200

#: Zones with no daylight saving time, and with changes of an hour, half an hour and two hours.
_ZONES = ("UTC", "America/New_York", "Europe/Berlin", "Australia/Lord_Howe", "Antarctica/Troll", "Asia/Kathmandu")

_ADD = """
insert into pgbroker.schedule (tenant_id, name, definition, counts_from)
select tenant.id, 'bench ' || number, %(definition)s::jsonb, pgbroker.clock()
from generate_series(1, %(schedules)s::bigint) as number cross join pgbroker.tenant
where tenant.name = 'default'
"""

_EMPTY = "truncate pgbroker.schedule_run, pgbroker.job, pgbroker.job_payload, pgbroker.job_name"

#: Make the current five-minute occurrence due in the first schedules.
_MAKE_DUE = """
update pgbroker.schedule
set counts_from = present.at - interval '1 microsecond', next_run_at = present.at, wake_at = pgbroker.clock()
from (select date_bin('5 minutes', pgbroker.clock(), timestamptz '2000-01-01 00:00+00') as at) as present
where id <= %(schedules)s::bigint
"""

_MAKE_IDLE = "update pgbroker.schedule set next_run_at = 'infinity', wake_at = pgbroker.clock() + interval '1 year'"


@dataclass(frozen=True, kw_only=True)
class ScheduleReport(Report):
    """Medians of interleaved pairs. ``ratio`` is the time of the bare SQL divided by the time of the tick.

    ``plan_seconds`` is the time to calculate the next run of ``planned`` schedules in six time zones.
    """

    schedules: int
    tick_ms: float
    floor_ms: float
    ratio: float
    planned: int
    plan_seconds: float
    idle_p50_ms: float
    runs: list[dict[str, float]]

    def summary(self) -> str:
        return (
            f"tick with {counted(self.schedules, 'due schedule')} {self.tick_ms:.0f} ms, "
            f"baseline {self.floor_ms:.0f} ms, ratio {self.ratio:.2f} (median of {counted(len(self.runs), 'run')}); "
            f"{counted(self.planned, 'next run time')} calculated in {self.plan_seconds:.2f} s; "
            f"idle tick p50 {self.idle_p50_ms:.2f} ms"
        )


def measure_schedules(
    gateway: Gateway, *, schedules: int, planned: int, runs: int, log: Callable[[str], None]
) -> ScheduleReport:
    """Time a tick that creates one occurrence per schedule, then replay its SQL as the baseline.

    Args:
        schedules: The number that are due at once, at most 1,000.
        planned: The number whose next run is calculated. They are also in the table during the idle ticks.

    Raises:
        BenchError: A tick failed or created too few jobs.
    """
    pairs: list[dict[str, float]] = []
    _add_schedules(gateway, max(schedules, planned))
    _tick(gateway, schedules)  # Warm up query plans, imports and name caches.
    for number in range(1, runs + 1):
        statements = record_statements(gateway.alias, partial(_tick, gateway, schedules))
        own, bare = _tick(gateway, schedules), _send_bare(gateway, schedules, statements)
        pairs.append({"tick_ms": own * 1000, "floor_ms": bare * 1000, "ratio": bare / own})
        log(f"run {number}: {own * 1000:,.0f} ms, baseline {bare * 1000:,.0f} ms, ratio {bare / own:.2f}")
    plan_seconds = _plan(planned, fetch_value(gateway, "select pgbroker.clock()"))
    log(f"{counted(planned, 'next run time')} calculated in {plan_seconds:.2f} s")
    idle = _time_idle_ticks(gateway)
    return ScheduleReport(
        schedules=schedules,
        tick_ms=round(median_of(pairs, "tick_ms"), 1),
        floor_ms=round(median_of(pairs, "floor_ms"), 1),
        ratio=round(median_of(pairs, "ratio"), 3),
        planned=planned,
        plan_seconds=round(plan_seconds, 3),
        idle_p50_ms=milliseconds(idle, 50),
        runs=[rounded(pair) for pair in pairs],
    )


def _add_schedules(gateway: Gateway, count: int) -> None:
    # Use a long grace period, so that a slow machine misses no occurrence.
    options = {"job": JOB_TYPE, "arguments": ARGUMENTS, "cron": "*/5 * * * *", "tz": "UTC", "grace": 86_400}
    definition = json.dumps(read_schedule(options).as_json())
    gateway.connection.execute(_ADD, {"definition": definition, "schedules": count}, prepare=False)
    gateway.connection.execute("analyze pgbroker.schedule", prepare=False)


def _make_due(gateway: Gateway, schedules: int) -> None:
    for command in (_EMPTY, _MAKE_IDLE, "vacuum pgbroker.schedule"):
        gateway.connection.execute(command, prepare=False)
    gateway.connection.execute(_MAKE_DUE, {"schedules": schedules}, prepare=False)


def _tick(gateway: Gateway, schedules: int) -> float:
    """Return the seconds that one tick takes."""
    _make_due(gateway, schedules)
    started = perf_counter()
    tick = create_due_occurrences(gateway.alias, MAX_PLAIN_OCCURRENCES)
    seconds = perf_counter() - started
    if tick is None or tick.failed or tick.made < schedules:
        raise BenchError(
            f"The scheduler enqueued {counted(tick.made if tick else 0, 'job')} for "
            f"{counted(schedules, 'due schedule')}. Run the benchmark again."
        )
    return seconds


def _send_bare(gateway: Gateway, schedules: int, statements: list[str]) -> float:
    """Return the seconds that a tick's recorded statements take."""
    _make_due(gateway, schedules)
    started = perf_counter()
    with transaction.atomic(gateway.alias), connections[gateway.alias].cursor() as cursor:
        for text in statements:
            cursor.execute(text)
            if cursor.description:
                cursor.fetchall()
    return perf_counter() - started


def _plan(planned: int, now: datetime) -> float:
    """Return the seconds to calculate the next run of ``planned`` schedules, which differ as far as possible."""
    recurrences = [
        read_schedule(
            {"job": JOB_TYPE, "cron": f"{number % 60} {number // 60 % 24} * * *", "tz": _ZONES[number % len(_ZONES)]}
        ).recurrence
        for number in range(planned)
    ]
    started = perf_counter()
    for recurrence in recurrences:
        recurrence.next_after(now)
    return perf_counter() - started


def _time_idle_ticks(gateway: Gateway) -> list[float]:
    gateway.connection.execute(_MAKE_IDLE, prepare=False)
    gateway.connection.execute("vacuum (analyze) pgbroker.schedule", prepare=False)
    samples = []
    for _ in range(_IDLE_TICKS):
        started = perf_counter()
        is_due, _ = has_due_schedules(gateway, None)
        if is_due:
            raise BenchError(
                "A schedule is unexpectedly due. "
                "Another process is using the benchmark database. Stop it and try again."
            )
        samples.append(perf_counter() - started)
    return samples
