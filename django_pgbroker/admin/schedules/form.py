"""The form that creates or edits a schedule. It attaches each validation error to the field that caused it."""

import json
from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from typing import Any

from django import forms
from django.utils import timezone
from django.utils.translation import gettext as _

from django_pgbroker.admin.actions.forms import MAX_LIST_LENGTH, list_queues, set_choices
from django_pgbroker.admin.job_forms import describe_omitted
from django_pgbroker.admin.schedules.fields import (
    DAY_RULES,
    FIELDSETS,
    Fieldset,
    ScheduleFields,
    format_duration,
    format_time,
    parse_time,
)
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import (
    InvalidArguments,
    InvalidOption,
    InvalidPayload,
    InvalidSchedule,
    PgbrokerError,
    ScheduleExists,
    UnknownQueue,
)
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.payload import read_json
from django_pgbroker.domain.schedules.misfire import DEFAULT_CATCH_UP_COUNT, DEFAULT_GRACE
from django_pgbroker.domain.schedules.spec import (
    SCHEDULE_OPTIONS,
    TIMING_OPTIONS,
    ScheduleSpec,
    read_schedule,
    upgrade_stored,
)
from django_pgbroker.domain.schedules.targets import JOB_OPTIONS
from django_pgbroker.domain.schedules.time_zones import UTC_NAME, list_zones
from django_pgbroker.domain.validation import read_required_text
from django_pgbroker.models import Tenant
from django_pgbroker.operations.enqueue.argument_fields import MAX_FORM_BYTES, OTHER_ARGUMENTS, list_fields
from django_pgbroker.operations.enqueue.manual import can_enqueue_manually
from django_pgbroker.operations.schedules.occurrences import check_entered_target
from django_pgbroker.registry import registry
from django_pgbroker.runtime.schedule_secrets import keep_definition_secrets, redact_definition
from django_pgbroker.tenancy import active_scope

#: A placeholder job type, for validating the timing on its own.
_ANY_JOB = "pgbroker_any"

_TIMES = ("at", "anchor", "start", "end")
_DURATIONS = ("every", "jitter", "grace", "catch_up_window", "timeout", "expires", "deadline")
_JSON = ("arguments", "run_group")

#: The names that ``InvalidSchedule`` uses for a cron expression and its fields.
_CRON_FIELDS = ("cron", "cron, every, at", "second", "minute", "hour", "day of month", "month", "day of week")


class ScheduleForm(ScheduleFields):
    """A schedule definition.

    Args:
        subject: The stored definition to start from, or ``None`` for the defaults.
        name, tenant: Identify an existing schedule. Without ``name``, the form asks for both.
    """

    def __init__(self, *args: Any, name: str = "", tenant: str = "", **options: Any) -> None:
        self.known_name, self.known_tenant = name, tenant
        super().__init__(*args, **options)
        if name:
            for new in ("name", "tenant", "is_enabled"):
                del self.fields[new]

    def fill(self, subject: Any) -> None:
        """Set the choices and the initial values."""
        self._stored = subject
        given = redact_definition(upgrade_stored(subject)) if isinstance(subject, dict) else {}
        declared = get_settings().queues or {}
        set_choices(self, "queue", sorted({*list_queues(), *declared}), empty=_("Job type default"))
        own = active_scope.get().names or (DEFAULT_TENANT,)
        tenants = Tenant.objects.order_by("name").values_list("name", flat=True)[:MAX_LIST_LENGTH]
        set_choices(self, "tenant", sorted({*tenants, *own}))
        self.initial["tenant"] = own[0]
        known = {each.name for each in registry.all() if can_enqueue_manually(each)}
        stored = given.get("job")
        set_choices(self, "job", sorted({*known, *([stored] if isinstance(stored, str) else [])}), empty="---------")
        current_zone = timezone.get_current_timezone_name()
        self.initial.update(
            {
                "tz": current_zone if current_zone in list_zones() else "",
                "grace": format_duration(DEFAULT_GRACE),
                "catch_up_count": DEFAULT_CATCH_UP_COUNT,
                **_write_all(given),
            }
        )
        job_type = self.data.get("job") if self.is_bound else self.initial.get("job")
        if job_type and registry.knows(job_type):
            self.fields["arguments"].help_text = _describe_arguments(job_type)
        self._omitted: dict[str, str] = {}
        for name in _JSON:
            if (size := len(self.initial.get(name, "").encode())) > MAX_FORM_BYTES:
                self._omitted[name] = self.initial.pop(name)
                self.fields[name].help_text = describe_omitted(size)

    @property
    def zones(self) -> list[str]:
        """The suggestions for the time zone field."""
        return sorted(list_zones())

    def groups(self) -> list[Fieldset]:
        """Return the fieldsets."""
        groups = []
        for title, names, hint, may_fold, has_columns in FIELDSETS:
            fields = [self[name] for name in names if name in self.fields]
            is_folded = may_fold and not any(self._is_touched(field) for field in fields)
            if fields:
                groups.append(Fieldset(title, fields, hint, may_fold, is_folded, has_columns))
        return groups

    def clean(self) -> dict[str, Any]:
        """Validate the definition in the same way as when it is stored."""
        given: dict[str, Any] = super().clean() or {}
        target = "arguments" if given.get("job") else "run_group"
        if target in self._omitted and given.get(target) == "":
            given[target] = self._omitted[target]
        for name in _JSON:
            self._read_field(name, _read_json)
        zone = given.get("tz")
        if zone in list_zones():
            for name in _TIMES:
                self._read_field(name, lambda text: parse_time(text, zone))
        self._check_timing(has_zone=zone in list_zones())
        self._check_target()
        return self.cleaned_data

    def clean_name(self) -> str:
        try:
            return read_required_text("name", self.cleaned_data["name"])
        except InvalidOption as error:
            raise forms.ValidationError(str(error)) from error

    def definition(self) -> dict[str, Any]:
        """Return the entered values as options for ``read_schedule()``."""
        given = {name: value for name, value in self.cleaned_data.items() if name in SCHEDULE_OPTIONS}
        given["priority"] = _read_priority(given.get("priority") or "")
        return {name: value for name, value in given.items() if value not in (None, "")}

    def add_operation_error(self, error: PgbrokerError) -> None:
        """Attach an error to the field that it is about."""
        name, message = self._locate_error(error)
        self.add_error(name if name in self.fields else None, message)

    def _locate_error(self, error: PgbrokerError) -> tuple[str, str]:
        if isinstance(error, InvalidSchedule):
            return self._locate_schedule_error(error)
        if isinstance(error, InvalidArguments | InvalidPayload):
            return ("arguments" if self.cleaned_data.get("job") else "run_group"), str(error)
        if isinstance(error, ScheduleExists):
            return "name", str(error)
        if isinstance(error, UnknownQueue):
            return "queue", str(error)
        return ("run_group" if self.cleaned_data.get("run_group") else _find_option(str(error))), str(error)

    def _locate_schedule_error(self, error: InvalidSchedule) -> tuple[str, str]:
        if error.field == "cron, every, at":
            return "cron", _("Enter exactly one of: a cron expression, an interval or a single run time.")
        if error.field == "cron":
            return "cron", error.reason
        if error.field in _CRON_FIELDS:
            return "cron", str(error)
        if error.field == "zone":
            return "tz", error.reason
        if error.field == "job" and not self.cleaned_data.get("job"):
            return "job", _("Select a job type or enter a run group template.")
        if error.field == "job":
            return _find_option(error.reason), error.reason
        return (error.field, error.reason) if error.field in self.fields else ("", str(error))

    def _check_timing(self, *, has_zone: bool) -> None:
        """Validate everything but the target. Report an invalid time zone, and validate the rest in UTC."""
        if set(self.errors) & {*TIMING_OPTIONS} - {"tz"}:
            return
        given = {name: value for name, value in self.definition().items() if name in TIMING_OPTIONS}
        if not has_zone and given.get("tz"):
            self._try_read({"job": _ANY_JOB, "cron": "0 0 * * *", "tz": given["tz"]})
        self._try_read({"job": _ANY_JOB, **given, **({} if has_zone else {"tz": UTC_NAME})})

    def _check_target(self) -> None:
        """Validate the job or run group as ``enqueue()`` would."""
        if set(self.errors) & {*JOB_OPTIONS, "run_group"}:
            return
        given = {name: value for name, value in self.definition().items() if name not in TIMING_OPTIONS}
        spec = self._try_read({**given, "cron": "0 0 * * *", "tz": UTC_NAME})
        if spec is None:
            return
        named = self.cleaned_data.get("name") or self.known_name or "new"
        try:
            spec = read_schedule(keep_definition_secrets(spec.as_json(), self._stored))
            tenant = self.cleaned_data.get("tenant") or self.known_tenant or DEFAULT_TENANT
            check_entered_target(spec, tenant, named, self._stored)
        except PgbrokerError as error:
            self.add_operation_error(error)

    def _try_read(self, definition: dict[str, Any]) -> ScheduleSpec | None:
        try:
            return read_schedule(definition)
        except InvalidSchedule as error:
            self.add_operation_error(error)
            return None

    def _read_field(self, name: str, read: Any) -> None:
        text = self.cleaned_data.get(name)
        if not text:
            return
        try:
            self.cleaned_data[name] = read(text)
        except forms.ValidationError as error:
            self.add_error(name, error)

    def _is_touched(self, field: forms.BoundField) -> bool:
        if field.errors:
            return True
        value = field.value()
        return value not in (None, "", False, str(next(iter(DAY_RULES))))


def _find_option(reason: str) -> str:
    """Return the option that a job's error message starts with, or else ``job``."""
    return next((option for option in JOB_OPTIONS if reason.startswith(option)), "job")


def _read_priority(text: str) -> int | str | None:
    """Return a number as an integer, and anything else as the name of a level."""
    is_number = len(text) < 5 and text.removeprefix("-").isdecimal()
    return int(text) if is_number else text or None


def _read_json(text: str) -> dict[str, Any]:
    try:
        found = read_json(text)
    except ValueError as error:
        raise forms.ValidationError(_("Enter valid JSON (%(error)s).") % {"error": error}) from error
    if not isinstance(found, dict):
        raise forms.ValidationError(_('Enter a JSON object, such as {"name": "value"}.'))
    return found


def _write_all(definition: Mapping[str, Any]) -> dict[str, Any]:
    """Convert a stored definition to initial values. A value that can no longer be read is shown as it is."""
    zone = str(definition.get("tz", ""))
    given = {
        option: value
        for option, value in definition.items()
        if option in SCHEDULE_OPTIONS and (option, value) != ("jitter", 0)
    }
    return {option: _write(option, value, zone) for option, value in given.items()}


def _write(option: str, value: Any, zone: str) -> Any:
    if option in _JSON:
        return json.dumps(value, indent=2, ensure_ascii=False)
    if option in _DURATIONS and isinstance(value, int | float):
        return format_duration(timedelta(seconds=value))
    if option in _TIMES:
        try:
            return format_time(datetime.fromisoformat(value), zone)
        except (TypeError, ValueError):
            return str(value)
    return value


def _describe_arguments(job_type: str) -> str:
    """Return help text that lists the handler's arguments."""
    fields = list_fields(registry.get(job_type))
    named = [
        each.name if each.is_required else _("%(name)s (optional)") % {"name": each.name}
        for each in _named_fields(fields)
    ]
    if named:
        message = _("A JSON object. %(job_type)s takes these arguments: %(arguments)s.")
    elif fields:
        message = _("A JSON object. %(job_type)s takes any keyword arguments.")
    else:
        message = _("A JSON object. %(job_type)s takes no arguments.")
    return message % {"job_type": job_type, "arguments": ", ".join(named)}


def _named_fields(fields: Iterable[Any]) -> list[Any]:
    return [each for each in fields if each.name != OTHER_ARGUMENTS]
