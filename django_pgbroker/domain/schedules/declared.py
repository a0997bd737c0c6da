"""Schedules declared in code: ``cron()``, ``every()`` and ``once()`` for ``@job``, and the ``SCHEDULES`` setting."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta, tzinfo
from typing import Any, TypedDict, Unpack

from django_pgbroker.domain.errors import ConfigurationError, InvalidName, InvalidOption, InvalidSchedule, show_value
from django_pgbroker.domain.names import DEFAULT_TENANT, check_tenant_name
from django_pgbroker.domain.schedules.spec import ScheduleSpec, read_schedule, read_schedule_name
from django_pgbroker.domain.validation import make_fields_plain, plain


class ScheduleOptions(TypedDict, total=False):
    """The other keyword arguments of ``cron()``, ``every()`` and ``once()``. See docs/reference/options.md.

    Durations are timedeltas or whole seconds, and times are datetimes.
    """

    arguments: Mapping[str, Any]
    queue: str
    priority: int | str
    max_attempts: int
    timeout: timedelta | int
    expires: timedelta | int
    deadline: timedelta | int
    tags: Sequence[str]
    has_seconds: bool
    day_rule: str
    missing: str
    repeated: str
    anchor: datetime
    start: datetime
    end: datetime
    jitter: timedelta | int
    misfire: str
    grace: timedelta | int
    catch_up_count: int
    catch_up_window: timedelta | int
    overlap: str


#: A placeholder job type, for validating a schedule before ``@job`` supplies the name.
_ANY_JOB = "pgbroker_any"


@dataclass(frozen=True)
class DeclaredSchedule:
    """A schedule that is declared in code. ``name`` is unique per tenant, and ``place`` locates it in errors."""

    name: str
    tenant: str
    spec: ScheduleSpec
    place: str


@dataclass(frozen=True)
class JobSchedule:
    """A schedule for `@job(schedule=...)`. Create one with `cron()`, `every()` or `once()`.

    Attributes:
        words: The options of the schedule definition, except `job`.
        name: The schedule's name. Defaults to the name of the job type.
        tenant: The tenant that owns the schedule.
    """

    words: Mapping[str, Any]
    name: str | None = None
    tenant: str = DEFAULT_TENANT

    def __post_init__(self) -> None:
        make_fields_plain(self)
        for option in ("job", "run_group"):
            if option in self.words:
                raise InvalidSchedule(
                    option,
                    "This option cannot be used with @job, which sets the job type. Remove it or declare the "
                    "schedule in PGBROKER['SCHEDULES'].",
                )
        if self.name is not None:
            read_schedule_name(self.name)
        check_tenant_name(self.tenant)
        read_schedule({**self.words, "job": _ANY_JOB})

    def declare(self, job_type: str) -> DeclaredSchedule:
        """Bind the schedule to a job type. `@job` calls this for you."""
        spec = read_schedule({**self.words, "job": job_type})
        return DeclaredSchedule(self.name or job_type, self.tenant, spec, f"@job({job_type!r}, schedule=...)")


def cron(
    expression: str,
    *,
    tz: str | tzinfo | None = None,
    name: str | None = None,
    tenant: str = DEFAULT_TENANT,
    **words: Unpack[ScheduleOptions],
) -> JobSchedule:
    """Return a schedule that follows a cron expression.

    Args:
        expression: A cron expression with five fields, or an alias such as `"@daily"`.
        tz: The time zone of the expression, as an IANA name, `"UTC"` or a `ZoneInfo`. Defaults to Django's `TIME_ZONE`
            setting.
        name: The schedule's name. Defaults to the name of the job type.
        tenant: The tenant that owns the schedule.
        **words: Other schedule options, such as `arguments`, `queue`, `jitter`, `misfire` and `overlap`. The schedule
            reference lists them all.

    Raises:
        InvalidSchedule: The expression, the time zone or an option is invalid.

    Examples:
        ```python
        @job("shop.daily_report", schedule=cron("0 7 * * mon-fri", tz="Europe/Berlin"))
        def daily_report(): ...
        ```
    """
    return JobSchedule({"cron": expression, "tz": tz, **words}, name, tenant)


def every(
    interval: timedelta | int,
    *,
    tz: str | tzinfo = "UTC",
    name: str | None = None,
    tenant: str = DEFAULT_TENANT,
    **words: Unpack[ScheduleOptions],
) -> JobSchedule:
    """Return a schedule that repeats at a fixed interval.

    Intervals are counted from the `anchor` option, which defaults to `start` or else to 1970-01-01 00:00 UTC.

    Args:
        interval: A timedelta or a number of seconds, in whole seconds from 1 second to 10 years.
        tz: The time zone used to display run times.
        name: The schedule's name. Defaults to the name of the job type.
        tenant: The tenant that owns the schedule.
        **words: Other schedule options, as for `cron()`.

    Raises:
        InvalidSchedule: The interval, the time zone or an option is invalid.

    Examples:
        ```python
        @job("shop.sync_stock", schedule=every(timedelta(minutes=5), overlap="skip"))
        def sync_stock(): ...
        ```
    """
    return JobSchedule({"every": interval, "tz": tz, **words}, name, tenant)


def once(
    at: datetime,
    *,
    tz: str | tzinfo = "UTC",
    name: str | None = None,
    tenant: str = DEFAULT_TENANT,
    **words: Unpack[ScheduleOptions],
) -> JobSchedule:
    """Return a schedule that runs once.

    Args:
        at: When to run, as a datetime.
        tz: The time zone used to display the run time.
        name: The schedule's name. Defaults to the name of the job type.
        tenant: The tenant that owns the schedule.
        **words: Other schedule options, as for `cron()`.

    Raises:
        InvalidSchedule: The time, the time zone or an option is invalid.
    """
    return JobSchedule({"at": at, "tz": tz, **words}, name, tenant)


def read_job_schedules(job_type: str, given: object) -> tuple[DeclaredSchedule, ...]:
    """Validate ``@job(schedule=...)``, which is a ``JobSchedule``, a list of them or ``None``."""
    if given is None:
        return ()
    schedules = given if isinstance(given, list | tuple) else [given]
    for each in schedules:
        if not isinstance(each, JobSchedule):
            raise ConfigurationError(
                f"Job type {job_type!r}: schedule must be cron(), every(), once() or a list of these, got "
                f"{show_value(each)}."
            )
    declared = tuple(each.declare(job_type) for each in schedules if isinstance(each, JobSchedule))
    names = [(each.tenant, each.name) for each in declared]
    if len(set(names)) < len(names):
        raise ConfigurationError(
            f"Job type {job_type!r} has two schedules with the same name. Give each a unique name=."
        )
    return declared


def read_schedules_setting(given: object) -> tuple[DeclaredSchedule, ...]:
    """Validate ``PGBROKER["SCHEDULES"]``, which maps names to definitions with an optional ``tenant``."""
    if not isinstance(given, Mapping):
        raise ConfigurationError(
            f"PGBROKER['SCHEDULES'] must be a dict that maps names to definitions, got {show_value(given)}."
        )
    return tuple(_read_one(plain(name), options) for name, options in given.items())


def _read_one(name: object, given: object) -> DeclaredSchedule:
    place = f"PGBROKER['SCHEDULES'][{show_value(name)}]"
    if not isinstance(given, Mapping):
        raise ConfigurationError(f"{place} must be a dict with keys such as 'job' and 'cron', got {show_value(given)}.")
    options = dict(given)
    tenant = options.pop("tenant", DEFAULT_TENANT)
    try:
        valid_name = read_schedule_name(name)
        return DeclaredSchedule(valid_name, check_tenant_name(tenant), read_schedule(options), place)
    except (InvalidSchedule, InvalidOption, InvalidName) as error:
        raise ConfigurationError(f"{place}: {error}") from None
