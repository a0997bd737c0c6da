"""Validate and serialize schedule definitions, whether they come from code, settings, the admin or the database."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from typing import Any
from zoneinfo import ZoneInfo

from django_pgbroker.domain.celery_hints import JOB_HINTS, SCHEDULE_HINTS
from django_pgbroker.domain.errors import InvalidOption, InvalidPayload, InvalidSchedule, PgbrokerError, show_value
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.schedules.misfire import MisfireRule
from django_pgbroker.domain.schedules.recurrence import Recurrence
from django_pgbroker.domain.schedules.targets import JOB_OPTIONS, GroupTemplate, JobPlan, read_job, read_template
from django_pgbroker.domain.schedules.time_zones import UTC_NAME, DefaultZone
from django_pgbroker.domain.validation import plain, read_required_text, read_schedule_choice


class Overlap(StrEnum):
    """How to handle an occurrence while the previous run is still waiting or running."""

    ALLOW = "allow"  # Create it anyway.
    SKIP = "skip"  # Record it as skipped.
    QUEUE_BEHIND = "queue_behind"  # Wait until the previous run has finished, in any state.
    CANCEL_PREVIOUS = "cancel_previous"  # Cancel the previous run and wait until it has finished.


_TIMES = ("at", "anchor", "start", "end")
_DURATIONS = ("every", "jitter", "grace", "catch_up_window")

#: Maps the timing options to the fields of ``Recurrence``.
_TIMING = {
    "cron": "cron", "every": "every", "at": "at", "tz": "zone", "has_seconds": "has_seconds", "day_rule": "day_rule",
    "missing": "missing", "repeated": "repeated", "anchor": "anchor", "start": "start", "end": "end",
    "jitter": "jitter",
}  # fmt: skip

#: Maps the misfire options to the fields of ``MisfireRule``.
_MISFIRE = {"misfire": "policy", "grace": "grace", "catch_up_count": "count", "catch_up_window": "window"}

_OPTION_BY_FIELD = {
    field_name: option_name for names in (_TIMING, _MISFIRE) for option_name, field_name in names.items()
}

#: The options for timing, misfires and overlaps.
TIMING_OPTIONS = (*_TIMING, *_MISFIRE, "overlap")

#: All options of a definition.
SCHEDULE_OPTIONS = (*JOB_OPTIONS, "run_group", *TIMING_OPTIONS)

_ONE_SECOND = timedelta(seconds=1)

#: Up to 0.6.0, a definition without a ``catch_up_window`` was stored with this integer. So a window of a day that
#: someone has chosen is stored as a float, which JSON keeps apart. A new key would stop those releases' schedulers.
_FORMER_WINDOW = 86_400


@dataclass(frozen=True)
class ScheduleSpec:
    """A validated schedule definition. ``target`` is the job or run group that each occurrence creates."""

    target: JobPlan | GroupTemplate
    recurrence: Recurrence
    misfire: MisfireRule
    overlap: Overlap

    @property
    def plans(self) -> list[JobPlan]:
        """The jobs that an occurrence can create, including the callbacks of a run group."""
        if isinstance(self.target, JobPlan):
            return [self.target]
        return [*(member.job for member in self.target.jobs), *self.target.callbacks.values()]

    def as_json(self) -> dict[str, Any]:
        """Return the canonical JSON values that ``read_schedule()`` accepts."""
        data: dict[str, Any] = (
            self.target.as_json() if isinstance(self.target, JobPlan) else {"run_group": self.target.as_json()}
        )
        data |= {option_name: getattr(self.recurrence, field_name) for option_name, field_name in _TIMING.items()}
        data |= {option_name: getattr(self.misfire, field_name) for option_name, field_name in _MISFIRE.items()}
        data["overlap"] = self.overlap
        written = {option: _write(value) for option, value in data.items() if value is not None}
        if written.get("catch_up_window") == _FORMER_WINDOW:
            written["catch_up_window"] = float(_FORMER_WINDOW)
        return written


def read_schedule(given: Mapping[str, Any]) -> ScheduleSpec:
    """Validate a schedule definition, or raise ``InvalidSchedule``. docs/reference/options.md lists the options.

    Durations are timedeltas or whole seconds. Times are datetimes or ISO 8601 strings.
    """
    if not isinstance(given, Mapping):
        raise InvalidSchedule("definition", f"Expected a dict, got {show_value(given)}.")
    for option in given:
        if option not in SCHEDULE_OPTIONS:
            shown = show_value(option).strip("'")
            hint = (
                SCHEDULE_HINTS.get(shown)
                or (shown not in JOB_HINTS and suggest(shown, SCHEDULE_OPTIONS))
                or "See docs/reference/options.md for the available options."
            )
            raise InvalidSchedule(shown, f"Unknown schedule option. {hint}")
    values = {option: plain(value) for option, value in given.items() if value is not None}
    for option in _TIMES:
        if option in values:
            values[option] = _read_time(option, values[option])
    for option in _DURATIONS:
        if option in values:
            values[option] = _read_duration(option, values[option])
    if "tz" not in values:
        values["tz"] = DefaultZone.name() if "cron" in values else UTC_NAME
    if isinstance(values["tz"], ZoneInfo) or values["tz"] is UTC:
        values["tz"] = str(values["tz"])
    try:
        recurrence = Recurrence(**_pick(values, _TIMING))
        misfire = MisfireRule(**_pick(values, _MISFIRE))
    except InvalidSchedule as error:
        raise InvalidSchedule(_OPTION_BY_FIELD.get(error.field, error.field), error.reason) from None
    target = _read_target(values)
    _check_limits(target, recurrence.jitter)
    overlap = read_schedule_choice("overlap", values.get("overlap", Overlap.ALLOW), Overlap)
    return ScheduleSpec(target, recurrence, misfire, overlap)


def read_schedule_name(name: object) -> str:
    """Return a name of up to 200 printable characters that doesn't start with ``#``, or raise ``InvalidOption``."""
    valid_name = read_required_text("The schedule name", name)
    if valid_name.startswith("#"):
        raise InvalidOption(
            f"The schedule name must not start with '#', which is reserved for IDs, got {show_value(name)}."
        )
    return valid_name


def read_stored(definition: str) -> ScheduleSpec:
    """Parse the JSON text of a stored definition.

    Raises:
        InvalidSchedule: It can no longer be read, for example because its time zone was removed.
    """
    try:
        loaded = json.loads(definition)
    except (ValueError, RecursionError) as error:
        raise InvalidSchedule("definition", f"The stored definition cannot be read ({type(error).__name__}).") from None
    if isinstance(loaded, dict) and loaded.get("tz") is None:
        # Schedulers with different settings must agree on the run times.
        raise InvalidSchedule("tz", "The stored definition has no time zone. Edit the schedule to set one.")
    return read_schedule(upgrade_stored(loaded))


def upgrade_stored(definition: Any) -> Any:
    """Return the JSON values of a stored definition without the default window that earlier releases wrote."""
    window = definition.get("catch_up_window") if isinstance(definition, dict) else None
    if isinstance(window, int) and window == _FORMER_WINDOW:
        return {option: value for option, value in definition.items() if option != "catch_up_window"}
    return definition


def _pick(values: Mapping[str, Any], names: Mapping[str, str]) -> dict[str, Any]:
    return {field_name: values[option_name] for option_name, field_name in names.items() if option_name in values}


def _read_target(values: Mapping[str, Any]) -> JobPlan | GroupTemplate:
    if "run_group" in values:
        for option in JOB_OPTIONS:
            if option in values:
                raise InvalidSchedule(
                    option, "This option cannot be used together with run_group. Set it on the jobs in the run group."
                )
        return read_template(values["run_group"])
    try:
        return read_job({option: values[option] for option in JOB_OPTIONS if option in values})
    except InvalidPayload as error:
        raise InvalidSchedule("arguments", str(error)) from None
    except PgbrokerError as error:
        raise InvalidSchedule("job", str(error)) from None


def _check_limits(target: JobPlan | GroupTemplate, jitter: timedelta) -> None:
    """Reject an expiry or deadline that the jitter could use up, because some jobs would never run."""
    for plan in [target] if isinstance(target, JobPlan) else [member.job for member in target.jobs]:
        for option in ("expires", "deadline"):
            seconds = getattr(plan, option)
            if seconds is not None and seconds <= jitter.total_seconds():
                raise InvalidSchedule(
                    option,
                    f"The value ({seconds} s) must be greater than the jitter ({jitter.total_seconds():.0f} s), or "
                    "some jobs could never run.",
                )


def _read_time(option: str, given: object) -> object:
    if not isinstance(given, str):
        return given
    try:
        return datetime.fromisoformat(given)
    except ValueError:
        raise InvalidSchedule(
            option,
            f"Expected an ISO 8601 time with an offset, such as '2026-05-05T12:00:00+02:00', got {show_value(given)}.",
        ) from None


def _read_duration(option: str, given: object) -> timedelta:
    """Validate a duration. It must be whole seconds, so that it is displayed, stored and compared exactly."""
    if isinstance(given, bool) or not isinstance(given, int | float | timedelta):
        raise InvalidSchedule(option, f"Expected a timedelta or a number of seconds, got {show_value(given)}.")
    try:
        duration = given if isinstance(given, timedelta) else timedelta(seconds=given)
    except (OverflowError, ValueError):
        raise InvalidSchedule(option, f"The duration of {show_value(given)} seconds is out of range.") from None
    if duration % _ONE_SECOND:
        raise InvalidSchedule(option, f"Expected a whole number of seconds, got {show_value(given)}.")
    return duration


def _write(value: Any) -> Any:
    if isinstance(value, datetime):
        return value.astimezone(UTC).isoformat()
    if isinstance(value, timedelta):
        return int(value.total_seconds())
    return str(value) if isinstance(value, str) else value
