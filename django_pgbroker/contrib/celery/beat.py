"""Run Celery's ``beat_schedule`` as declared schedules, if ``PGBROKER["CELERY_BEAT"]`` is set.

A schedule stores only its times. Its job looks the entry up in the code and sends the task as beat would.
"""

import math
from collections.abc import Collection
from typing import Any

from celery.beat import Scheduler
from celery.schedules import crontab, schedule

from django_pgbroker import telemetry
from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.names import make_key
from django_pgbroker.contrib.celery.setting_names import spell
from django_pgbroker.domain.celery_arguments import Call
from django_pgbroker.domain.errors import InvalidSchedule, PgbrokerError
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.failures.backoff import Exponential
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.options import HIGHEST_PRIORITY
from django_pgbroker.domain.schedules.declared import DeclaredSchedule
from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.domain.text import make_printable
from django_pgbroker.registry import JobType, registry

JOB_TYPE = "pgbroker.celery_beat"

_KEEP_BEAT = "remove PGBROKER['CELERY_BEAT'] and keep running `celery beat`"
_UTC_NAMES = ("Etc/UTC", "Etc/GMT", "GMT")


class _BeatJobType(JobType):
    has_strict_priority = True


def register_schedules(app: Any) -> None:
    """Register the job type that sends periodic tasks, with a schedule for each entry."""
    schedules, problems = _convert_entries(app)
    for message, hint in problems:  # The system checks don't see the entries that task modules add.
        telemetry.warning("schedule.refused", f"{message} {hint}")
    registry.register(
        _BeatJobType(
            JOB_TYPE,
            send_periodic_task,
            priority=HIGHEST_PRIORITY,  # A backlog in its queue must not delay the tasks of other queues.
            max_attempts=12,
            retry_policy=Exponential(cap_seconds=300),
            timeout_seconds=300,
            executor=ExecutorKind.THREAD,
            is_atomic=True,
            schedules=tuple(schedules),
        )
    )


def send_periodic_task(entry: str) -> str | None:
    """Send the task of an entry in Celery's beat_schedule."""
    scheduler = Scheduler(get_app(), lazy=True)
    for name, fields in _list_entries(scheduler.app).items():
        if _schedule_name(name) == entry:
            result = scheduler.apply_async(_make_entry(scheduler, name, fields), advance=False)
            return getattr(result, "id", None)
    # The job is retried, because a worker with newer code may have the entry.
    raise LookupError(
        f"Celery's beat_schedule has no entry for the schedule {entry!r}. If you removed it, run "
        "`manage.py pgbroker_schedules sync` and discard this job."
    )


def find_call(schedule_name: str) -> Call | None:
    scheduler = Scheduler(get_app(), lazy=True)
    for name, fields in _list_entries(scheduler.app).items():
        if _schedule_name(name) == schedule_name:
            entry = _make_entry(scheduler, name, fields)
            return Call(entry.task, list(entry.args or ()), dict(entry.kwargs or {}))
    return None


def find_problems(app: Any) -> list[tuple[str, str]]:
    """Return a message and a hint for everything that beat would run but the schedules wouldn't."""
    problems = _convert_entries(app)[1]
    if "DatabaseScheduler" in str(app.conf.beat_scheduler):
        problems.append(
            (
                "With PGBROKER['CELERY_BEAT'], the periodic tasks in django-celery-beat's tables don't run.",
                f"Move them to {spell(app.conf, 'beat_schedule')} and remove Celery's setting "
                f"{spell(app.conf, 'beat_scheduler')}, or {_KEEP_BEAT}.",
            )
        )
    return problems


def _list_entries(app: Any) -> dict[Any, Any]:
    defaults = Scheduler(app, lazy=True)
    defaults.install_default_entries(app.conf.beat_schedule)
    return {**defaults.schedule, **app.conf.beat_schedule}


def _make_entry(scheduler: Any, name: object, fields: Any) -> Any:
    scheduler.update_from_dict({name: fields})
    return scheduler.schedule[name]


def _schedule_name(name: object) -> str:
    text, key = str(name), make_key(name)
    return f"celery:{text}" if key == text else f"celery:{make_printable(text)[:150]} {key[:8]}"


def _convert_entries(app: Any) -> tuple[list[DeclaredSchedule], list[tuple[str, str]]]:
    scheduler = Scheduler(app, lazy=True)
    declared, problems = [], []
    for name, fields in _list_entries(app).items():
        place = f"Celery's {spell(app.conf, 'beat_schedule')}[{name!r}]"
        try:
            spec = read_schedule(_convert_entry(_make_entry(scheduler, name, fields)))
        except (PgbrokerError, AttributeError, OverflowError, TypeError, ValueError) as error:
            problems.append((f"{place} can't run as a schedule. {error}", f"Change the entry, or {_KEEP_BEAT}."))
        else:
            declared.append(DeclaredSchedule(_schedule_name(name), DEFAULT_TENANT, spec, place))
    return declared, problems


def _convert_entry(entry: Any) -> dict[str, Any]:
    if not entry.task or not isinstance(entry.task, str):
        raise InvalidSchedule("task", "Expected the name of a task.")
    if " at 0x" in str(entry.name):
        raise InvalidSchedule("name", "It differs in each process. Pass name= to add_periodic_task().")
    definition = {"job": JOB_TYPE, "arguments": {"entry": _schedule_name(entry.name)}, **_convert_times(entry.schedule)}
    # Celery counts these seconds from the sending, so runs that piled up while no worker ran would never expire.
    if isinstance(expires := entry.options.get("expires"), int | float) and expires > 0:
        definition["expires"] = math.ceil(expires)
    return definition


def _convert_times(times: Any) -> dict[str, Any]:
    if type(times) not in (crontab, schedule):
        raise InvalidSchedule("schedule", f"Expected a crontab or an interval, got {type(times).__name__}.")
    if times.nowfun or getattr(times, "relative", False):
        raise InvalidSchedule("schedule", "The options nowfun and relative aren't supported. Use a plain crontab.")
    if type(times) is schedule:
        return {"every": times.run_every}
    fields = [
        _write_field(times.minute, range(60)),
        _write_field(times.hour, range(24)),
        _write_field(times.day_of_month, range(1, 32)),
        _write_field(times.month_of_year, range(1, 13)),
        _write_field(times.day_of_week, range(7)),
    ]
    # Local time has no key. Django sets it to TIME_ZONE, which is also the default for schedules.
    zone = getattr(times.tz, "key", None)
    return {"cron": " ".join(fields), "day_rule": "both", "tz": "UTC" if zone in _UTC_NAMES else zone}


def _write_field(values: Collection[int], possible: range) -> str:
    """Write Celery's expanded values, because its syntax differs from cron's."""
    ordered = sorted(values)
    if ordered == list(possible):
        return "*"
    if len(ordered) > 2 and ordered == list(possible[:: (step := ordered[1] - ordered[0])]):
        return f"*/{step}"
    return ",".join(map(str, ordered))
