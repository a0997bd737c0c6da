"""Schedules that code declares: ``cron()``, ``every()`` and ``once()`` for ``@job``, and the setting ``SCHEDULES``."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta, tzinfo
from typing import Any, Unpack

from django_pgbroker.domain.errors import ConfigurationError, InvalidName, InvalidOption, InvalidSchedule, show_value
from django_pgbroker.domain.names import DEFAULT_TENANT, check_tenant_name
from django_pgbroker.domain.schedules.declared_words import ScheduleWords
from django_pgbroker.domain.schedules.schedule_spec import ScheduleSpec, read_schedule, read_schedule_name

#: Stands for the job type that the decorator will name.
_ANY_JOB = "pgbroker_any"


@dataclass(frozen=True)
class DeclaredSchedule:
    """One schedule that code declares.

    Args:
        name: given once within the tenant.
        tenant: whose it is.
        spec: what runs, when, and by which policies.
        place: where it is declared, for messages.
    """

    name: str
    tenant: str
    spec: ScheduleSpec
    place: str


@dataclass(frozen=True)
class JobSchedule:
    """A schedule of a job type, as ``@job(schedule=…)`` takes it; made by ``cron``, ``every`` and ``once``.

    Args:
        words: of the definition, all but ``job``.
        name: of the schedule; by default the name of the job type.
        tenant: whose it is.

    Raises:
        InvalidSchedule: the words say what cannot be.
        InvalidOption, InvalidName: a name or tenant that cannot be.
    """

    words: Mapping[str, Any]
    name: str | None = None
    tenant: str = DEFAULT_TENANT

    def __post_init__(self) -> None:
        for word in ("job", "run_group"):
            if word in self.words:
                raise InvalidSchedule(word, "comes from the decorator: leave it out, or use PGBROKER['SCHEDULES']")
        if self.name is not None:
            read_schedule_name(self.name)
        check_tenant_name(self.tenant)
        read_schedule({**self.words, "job": _ANY_JOB})

    def declare(self, job_type: str) -> DeclaredSchedule:
        """The schedule of a job type of this name."""
        spec = read_schedule({**self.words, "job": job_type})
        return DeclaredSchedule(self.name or job_type, self.tenant, spec, f"@job({job_type!r}, schedule=…)")


def cron(
    expression: str,
    *,
    tz: str | tzinfo,
    name: str | None = None,
    tenant: str = DEFAULT_TENANT,
    **words: Unpack[ScheduleWords],
) -> JobSchedule:
    """A schedule by a cron expression.

    Args:
        expression: five fields; docs/reference/schedules.md has the dialect.
        tz: IANA name of the place whose clock counts, or ``UTC``; or its ``ZoneInfo``.
        name: of the schedule; by default the name of the job type.
        tenant: whose it is.
        words: further ones of the definition, as docs/reference/schedules.md has them.

    Raises:
        InvalidSchedule: the expression, the zone or a word cannot be; the error names it.
    """
    return JobSchedule({"cron": expression, "tz": tz, **words}, name, tenant)


def every(
    interval: timedelta | int,
    *,
    tz: str | tzinfo = "UTC",
    name: str | None = None,
    tenant: str = DEFAULT_TENANT,
    **words: Unpack[ScheduleWords],
) -> JobSchedule:
    """A schedule by an interval of elapsed time, counted from ``anchor``, else from ``start``, else from 1970 in UTC.

    Args:
        interval: a timedelta, or seconds; whole ones, from one to ten years.
        tz: the zone in which its instants are shown.
        name, tenant, words: as for ``cron``.

    Raises:
        InvalidSchedule: as for ``cron``.
    """
    return JobSchedule({"every": interval, "tz": tz, **words}, name, tenant)


def once(
    at: datetime,
    *,
    tz: str | tzinfo = "UTC",
    name: str | None = None,
    tenant: str = DEFAULT_TENANT,
    **words: Unpack[ScheduleWords],
) -> JobSchedule:
    """A schedule of one instant.

    Args:
        at: an aware time.
        tz: the zone in which it is shown.
        name, tenant, words: as for ``cron``.

    Raises:
        InvalidSchedule: as for ``cron``.
    """
    return JobSchedule({"at": at, "tz": tz, **words}, name, tenant)


def read_job_schedules(job_type: str, given: object) -> tuple[DeclaredSchedule, ...]:
    """The schedules of ``@job(schedule=…)``.

    Args:
        job_type: its name.
        given: one ``JobSchedule``, several, or None.

    Raises:
        ConfigurationError: it is none, or two have one name.
    """
    if given is None:
        return ()
    several = given if isinstance(given, list | tuple) else [given]
    for each in several:
        if not isinstance(each, JobSchedule):
            raise ConfigurationError(
                f"job type {job_type!r}: schedule must be cron(...), every(...) or once(...), or a list of them, not "
                f"{show_value(each)}"
            )
    declared = tuple(each.declare(job_type) for each in several if isinstance(each, JobSchedule))
    names = [(each.tenant, each.name) for each in declared]
    if len(set(names)) < len(names):
        raise ConfigurationError(f"job type {job_type!r}: two of its schedules have one name; give each a name=")
    return declared


def read_schedules_setting(given: object) -> tuple[DeclaredSchedule, ...]:
    """The schedules of ``PGBROKER["SCHEDULES"]``.

    Args:
        given: a dict of name to the words of the definition, and ``tenant``.

    Raises:
        ConfigurationError: one cannot be; the message names it, and the word.
    """
    if not isinstance(given, Mapping):
        raise ConfigurationError(f"PGBROKER['SCHEDULES'] must be a dict of name to definition, not {show_value(given)}")
    return tuple(_read_one(name, words) for name, words in given.items())


def _read_one(name: object, given: object) -> DeclaredSchedule:
    place = f"PGBROKER['SCHEDULES'][{show_value(name)}]"
    if not isinstance(given, Mapping):
        raise ConfigurationError(f"{place} must be a dict of words such as 'job' and 'cron', not {show_value(given)}")
    words = dict(given)
    tenant = words.pop("tenant", DEFAULT_TENANT)
    try:
        named = read_schedule_name(name)
        return DeclaredSchedule(named, check_tenant_name(tenant), read_schedule(words), place)
    except (InvalidSchedule, InvalidOption, InvalidName) as error:
        raise ConfigurationError(f"{place}: {error}") from None
