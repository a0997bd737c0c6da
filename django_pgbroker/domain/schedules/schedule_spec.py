"""Validate and serialize schedule definitions, whether they come from code, settings, the admin or the database."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

from django_pgbroker.domain.celery_hints import SCHEDULE_HINTS
from django_pgbroker.domain.errors import InvalidOption, InvalidPayload, InvalidSchedule, PgbrokerError, show_value
from django_pgbroker.domain.names import suggest
from django_pgbroker.domain.options import read_required_text
from django_pgbroker.domain.plain import plain
from django_pgbroker.domain.schedules.choices import read_choice
from django_pgbroker.domain.schedules.group_template import GroupTemplate, read_template
from django_pgbroker.domain.schedules.job_plan import JOB_WORDS, JobPlan, read_job
from django_pgbroker.domain.schedules.misfire import MisfireRule
from django_pgbroker.domain.schedules.overlap import Overlap
from django_pgbroker.domain.schedules.recurrence import Recurrence
from django_pgbroker.domain.schedules.time_zones import UTC_NAME, DefaultZone

_INSTANTS = ("at", "anchor", "start", "end")
_SPANS = ("every", "jitter", "grace", "catch_up_window")

#: Maps the timing options to the fields of ``Recurrence``.
_WHEN = {
    "cron": "cron", "every": "every", "at": "at", "tz": "zone", "has_seconds": "has_seconds", "day_rule": "day_rule",
    "missing": "missing", "repeated": "repeated", "anchor": "anchor", "start": "start", "end": "end",
    "jitter": "jitter",
}  # fmt: skip

#: Maps the misfire options to the fields of ``MisfireRule``.
_MISFIRE = {"misfire": "policy", "grace": "grace", "catch_up_count": "count", "catch_up_window": "window"}

_OURS = {theirs: ours for names in (_WHEN, _MISFIRE) for ours, theirs in names.items()}

#: The options for timing, misfires and overlaps.
WHEN_WORDS = (*_WHEN, *_MISFIRE, "overlap")

#: All options of a definition.
WORDS = (*JOB_WORDS, "run_group", *WHEN_WORDS)

_ONE_SECOND = timedelta(seconds=1)


@dataclass(frozen=True)
class ScheduleSpec:
    """A validated schedule definition. ``target`` is the job or run group that each occurrence creates."""

    target: JobPlan | GroupTemplate
    recurrence: Recurrence
    misfire: MisfireRule
    overlap: Overlap

    def as_json(self) -> dict[str, Any]:
        """Return the canonical JSON values that ``read_schedule()`` accepts."""
        written: dict[str, Any] = (
            self.target.as_json() if isinstance(self.target, JobPlan) else {"run_group": self.target.as_json()}
        )
        written |= {ours: getattr(self.recurrence, theirs) for ours, theirs in _WHEN.items()}
        written |= {ours: getattr(self.misfire, theirs) for ours, theirs in _MISFIRE.items()}
        written["overlap"] = self.overlap
        return {word: _write(value) for word, value in written.items() if value is not None}


def read_schedule(given: Mapping[str, Any]) -> ScheduleSpec:
    """Validate a schedule definition, or raise ``InvalidSchedule``. docs/reference/schedules.md lists the options.

    Durations are timedeltas or whole seconds. Times are aware datetimes or ISO 8601 strings.
    """
    if not isinstance(given, Mapping):
        raise InvalidSchedule("definition", f"Expected a dict, got {show_value(given)}.")
    for word in given:
        if word not in WORDS:
            shown = show_value(word).strip("'")
            hint = (
                SCHEDULE_HINTS.get(shown)
                or suggest(shown, WORDS)
                or "See docs/reference/schedules.md for the available options."
            )
            raise InvalidSchedule(shown, f"Unknown schedule option. {hint}")
    values = {word: plain(value) for word, value in given.items() if value is not None}
    for word in _INSTANTS:
        if word in values:
            values[word] = _read_instant(word, values[word])
    for word in _SPANS:
        if word in values:
            values[word] = _read_span(word, values[word])
    if "tz" not in values:
        values["tz"] = DefaultZone.name() if "cron" in values else UTC_NAME
    if isinstance(values["tz"], ZoneInfo) or values["tz"] is UTC:
        values["tz"] = str(values["tz"])
    try:
        recurrence = Recurrence(**_pick(values, _WHEN))
        misfire = MisfireRule(**_pick(values, _MISFIRE))
    except InvalidSchedule as error:
        raise InvalidSchedule(_OURS.get(error.field, error.field), error.reason) from None
    target = _read_target(values)
    _check_limits(target, recurrence.jitter)
    overlap = read_choice("overlap", values.get("overlap", Overlap.ALLOW), Overlap)
    return ScheduleSpec(target, recurrence, misfire, overlap)


def read_schedule_name(name: object) -> str:
    """Return a name of up to 200 printable characters that doesn't start with ``#``, or raise ``InvalidOption``."""
    named = read_required_text("The schedule name", name)
    if named.startswith("#"):
        raise InvalidOption(
            f"The schedule name must not start with '#', which is reserved for IDs, got {show_value(name)}."
        )
    return named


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
    return read_schedule(loaded)


def _pick(values: Mapping[str, Any], names: Mapping[str, str]) -> dict[str, Any]:
    return {theirs: values[ours] for ours, theirs in names.items() if ours in values}


def _read_target(values: Mapping[str, Any]) -> JobPlan | GroupTemplate:
    if "run_group" in values:
        for word in JOB_WORDS:
            if word in values:
                raise InvalidSchedule(
                    word, "This option cannot be used together with run_group. Set it on the jobs in the run group."
                )
        return read_template(values["run_group"])
    try:
        return read_job({word: values[word] for word in JOB_WORDS if word in values})
    except InvalidPayload as error:
        raise InvalidSchedule("arguments", str(error)) from None
    except PgbrokerError as error:
        raise InvalidSchedule("job", str(error)) from None


def _check_limits(target: JobPlan | GroupTemplate, jitter: timedelta) -> None:
    """Reject an expiry or deadline that the jitter could use up, because some jobs would never run."""
    for plan in [target] if isinstance(target, JobPlan) else [member.job for member in target.jobs]:
        for word in ("expires", "deadline"):
            seconds = getattr(plan, word)
            if seconds is not None and seconds <= jitter.total_seconds():
                raise InvalidSchedule(
                    word,
                    f"The value ({seconds} s) must be greater than the jitter ({jitter.total_seconds():.0f} s), or "
                    "some jobs could never run.",
                )


def _read_instant(word: str, given: object) -> object:
    if not isinstance(given, str):
        return given
    try:
        return datetime.fromisoformat(given)
    except ValueError:
        raise InvalidSchedule(
            word,
            f"Expected an ISO 8601 time with an offset, such as '2026-05-05T12:00:00+02:00', got {show_value(given)}.",
        ) from None


def _read_span(word: str, given: object) -> timedelta:
    """Validate a duration. It must be whole seconds, so that it is displayed, stored and compared exactly."""
    if isinstance(given, bool) or not isinstance(given, int | float | timedelta):
        raise InvalidSchedule(word, f"Expected a timedelta or a number of seconds, got {show_value(given)}.")
    try:
        span = given if isinstance(given, timedelta) else timedelta(seconds=given)
    except (OverflowError, ValueError):
        raise InvalidSchedule(word, f"The duration of {show_value(given)} seconds is out of range.") from None
    if span % _ONE_SECOND:
        raise InvalidSchedule(word, f"Expected a whole number of seconds, got {show_value(given)}.")
    return span


def _write(value: Any) -> Any:
    if isinstance(value, datetime):
        return value.astimezone(UTC).isoformat()
    if isinstance(value, timedelta):
        return int(value.total_seconds())
    return str(value) if isinstance(value, str) else value
