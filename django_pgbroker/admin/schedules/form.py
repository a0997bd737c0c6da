"""The form that creates or edits a schedule. It attaches each validation error to the field that caused it."""

import json
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from django import forms
from django.http import QueryDict
from django.utils import timezone
from django.utils.translation import gettext as _

from django_pgbroker.admin.actions.forms import MAX_LIST_LENGTH, list_queues, set_choices
from django_pgbroker.admin.job_forms import describe_omitted
from django_pgbroker.admin.schedules.fields import (
    ARGUMENTS,
    FIELDSETS,
    Fieldset,
    ScheduleFields,
    check_duration,
    format_duration,
    format_time,
    parse_time,
)
from django_pgbroker.admin.schedules.timing import REPEAT_FIELDS, UNIT_SECONDS, read_timing, write_timing
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.action_types import Action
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
from django_pgbroker.domain.schedules.recurrence import MAX_INTERVAL, MIN_INTERVAL
from django_pgbroker.domain.schedules.spec import (
    TIMING_OPTIONS,
    read_schedule,
    read_schedule_name,
    upgrade_stored,
)
from django_pgbroker.domain.schedules.targets import JOB_OPTIONS
from django_pgbroker.domain.schedules.time_zones import UTC_NAME, find_zone, list_zones
from django_pgbroker.domain.sensitive import redact_stored
from django_pgbroker.domain.typed.serialization import without_order
from django_pgbroker.models import Tenant
from django_pgbroker.operations.enqueue.argument_fields import (
    MAX_FORM_BYTES,
    ArgumentField,
    list_fields,
)
from django_pgbroker.operations.enqueue.manual import can_enqueue_manually
from django_pgbroker.operations.schedules.occurrences import check_entered_target
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.schedule_secrets import keep_definition_secrets, redact_definition
from django_pgbroker.tenancy import active_scope

#: A placeholder job type, for validating the timing on its own.
_ANY_JOB = "pgbroker_any"

_TIMES = ("at", "anchor", "start", "end")
_DURATIONS = ("jitter", "grace", "catch_up_window", "timeout", "expires", "deadline")
_REPEAT_FIELDS = frozenset(name for names in REPEAT_FIELDS.values() for name in names)

#: The names that ``InvalidSchedule`` uses for the fields of a cron expression.
_CRON_FIELDS = ("second", "minute", "hour", "day of month", "month", "day of week")


class ScheduleForm(ScheduleFields):
    """A schedule definition, with one field for each argument of its job type.

    Args:
        data: The posted values. Their job type decides which arguments the form has.
        is_draft: Show the posted values again without validating them, and start the arguments afresh.
        schedule: The ``Schedule`` to edit. Without it, the form also asks for a name and a tenant.
    """

    def __init__(self, data: QueryDict | None, *, action: Action, schedule: Any = None, is_draft: bool = False) -> None:
        self.schedule = schedule
        definition = schedule.definition if schedule else None
        self._stored: dict[str, Any] = definition if isinstance(definition, dict) else {}
        self._shown = redact_definition(upgrade_stored(self._stored))
        self.job_name = str((self._stored if data is None else data).get("job", ""))
        self._has_stored_job = self.job_name == self._stored.get("job")
        super().__init__(None if is_draft else data, argument_fields=self._list_argument_fields(), action=action)
        if schedule:
            for new in ("name", "tenant", "is_enabled"):
                del self.fields[new]
        self._argument_names = [name for name in self.fields if name not in self.base_fields]
        if is_draft and data is not None:
            for name in self.fields.keys() - self._argument_names:
                self.initial[name] = self.fields[name].widget.value_from_datadict(data, {}, name)

    def _list_argument_fields(self) -> tuple[ArgumentField, ...]:
        job_type = registry.find(self.job_name)
        if job_type is None or not _can_schedule(job_type):
            return ()
        if not self._has_stored_job:
            return list_fields(job_type)
        stored = self._stored.get("arguments")
        arguments = redact_stored(without_order(stored), job_type.sensitive) if isinstance(stored, dict) else {}
        return list_fields(job_type, job_type.types.restore(arguments, lenient=True))

    def fill(self, subject: Any) -> None:
        """Set the choices and the initial values."""
        declared = get_settings().queues or {}
        set_choices(self, "queue", sorted({*list_queues(), *declared}), empty=_("Job type default"))
        own = active_scope.get().names or (DEFAULT_TENANT,)
        tenants = sorted({*Tenant.objects.order_by("name").values_list("name", flat=True)[:MAX_LIST_LENGTH], *own})
        set_choices(self, "tenant", tenants)
        if tenants == [DEFAULT_TENANT]:
            self.fields["tenant"].widget = forms.HiddenInput()
        known = {each.name for each in registry.all() if _can_schedule(each)}
        stored = self._stored.get("job")
        set_choices(self, "job", sorted({*known, *([stored] if isinstance(stored, str) else [])}), empty="---------")
        current_zone = timezone.get_current_timezone_name()
        self.initial.update({"tenant": own[0], "tz": current_zone if current_zone in list_zones() else ""})
        if self._shown:
            self.initial.update(_write_all(self._shown) | write_timing(self._shown))
        self._omitted_group = ""
        if (size := len(self.initial.get("run_group", "").encode())) > MAX_FORM_BYTES:
            self._omitted_group = self.initial.pop("run_group")
            self.fields["run_group"].help_text = describe_omitted(size)

    @property
    def zones(self) -> list[str]:
        """The suggestions for the time zone field."""
        return sorted(list_zones())

    def fieldsets(self) -> list[Fieldset]:
        groups = []
        for title, listed, hint, may_fold, has_columns in FIELDSETS:
            names = [name for each in listed for name in (self._argument_names if each == ARGUMENTS else [each])]
            fields = [self[name] for name in names if name in self.fields and not self[name].is_hidden]
            is_folded = may_fold and not any(map(_is_touched, fields))
            if fields:
                groups.append(Fieldset(title, fields, hint, may_fold, is_folded, has_columns))
        return groups

    def clean(self) -> dict[str, Any]:
        """Validate the definition in the same way as when it is stored."""
        given: dict[str, Any] = super().clean() or {}
        for name in _REPEAT_FIELDS.difference(REPEAT_FIELDS.get(given.get("repeat", ""), ())):
            self.errors.pop(name, None)
            given.pop(name, None)
        if self.has_error("job", "required"):  # A run group can take its place.
            del self.errors["job"]
            given["run_group"] = given.get("run_group") or self._omitted_group
        self._read_field("run_group", _read_json)
        has_zone = given.get("tz") in list_zones()
        if has_zone:
            for name in _TIMES:
                self._read_field(name, lambda text: parse_time(text, find_zone(given["tz"])))
        if "unit" in given:
            self._read_field("every", lambda count: _check_interval(count, given["unit"]))
        self._check_timing(has_zone=has_zone)
        self._check_target()
        return self.cleaned_data

    def clean_name(self) -> str:
        try:
            return read_schedule_name(self.cleaned_data["name"])
        except InvalidOption as error:
            raise forms.ValidationError(str(error)) from error

    def definition(self) -> dict[str, Any]:
        """Return the values of a valid form as options for ``read_schedule()``."""
        return self._read_target() | self._read_timing()

    def _read_timing(self) -> dict[str, Any]:
        given = self.cleaned_data
        options = {name: given.get(name) for name in TIMING_OPTIONS if name not in _REPEAT_FIELDS}
        return _without_blanks(options | read_timing(given, self._stored))

    def _read_target(self) -> dict[str, Any]:
        options = {name: self.cleaned_data.get(name) for name in (*JOB_OPTIONS, "run_group")}
        options["priority"] = _read_priority(options["priority"] or "")
        if options["job"]:
            options["tags"] = self._stored.get("tags")  # The form has no field for them.
            options["arguments"] = self._shown.get("arguments") if self._keeps_arguments() else self.arguments()
        return _without_blanks(options)

    def _keeps_arguments(self) -> bool:
        """Return whether no argument was edited. Converting them could change how they are stored."""
        if not self._has_stored_job:
            return False
        fields = [self[name] for name in self._argument_names]
        return not any(each.field.has_changed(each.initial, _undo_line_breaks(each.data)) for each in fields)

    def add_operation_error(self, error: PgbrokerError) -> None:
        """Attach an error to the field that it is about."""
        if self.cleaned_data.get("job") and isinstance(error, InvalidArguments | InvalidPayload):
            super().add_operation_error(error)
            return
        name, message = self._locate_error(error)
        self.add_error(name if name in self.fields else None, message)

    def _locate_error(self, error: PgbrokerError) -> tuple[str, str]:
        if isinstance(error, InvalidSchedule):
            return self._locate_schedule_error(error)
        if isinstance(error, ScheduleExists):
            return "name", str(error)
        if isinstance(error, UnknownQueue):
            return "queue", str(error)
        return ("run_group" if self.cleaned_data.get("run_group") else _find_option(str(error))), str(error)

    def _locate_schedule_error(self, error: InvalidSchedule) -> tuple[str, str]:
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
        """Validate everything but the target. With an invalid time zone, times cannot be read, so leave them out."""
        if not has_zone and (zone := self.cleaned_data.get("tz")):
            self._try_read({"job": _ANY_JOB, "cron": "0 0 * * *", "tz": zone})
        if self.errors.keys() & {*TIMING_OPTIONS, *_REPEAT_FIELDS, "repeat"} - {"tz"}:
            return
        given = self._read_timing()
        if has_zone:
            self._try_read({"job": _ANY_JOB, **given})
        elif not given.keys() & _TIMES:
            self._try_read({"job": _ANY_JOB, **given, "tz": UTC_NAME})

    def _check_target(self) -> None:
        """Validate the job or run group as ``enqueue()`` would."""
        if self.errors.keys() & {*JOB_OPTIONS, "run_group", *self._argument_names}:
            return
        schedule, given = self.schedule, self.cleaned_data
        name = schedule.name if schedule else given.get("name", "new")
        tenant = schedule.tenant.name if schedule else given.get("tenant", DEFAULT_TENANT)
        try:
            spec = read_schedule({**self._read_target(), "cron": "0 0 * * *", "tz": UTC_NAME})
            spec = read_schedule(keep_definition_secrets(spec.as_json(), self._stored))
            check_entered_target(spec, tenant, name, self._stored)
        except PgbrokerError as error:
            self.add_operation_error(error)

    def _try_read(self, definition: dict[str, Any]) -> None:
        try:
            read_schedule(definition)
        except InvalidSchedule as error:
            self.add_operation_error(error)

    def _read_field(self, name: str, read: Any) -> None:
        text = self.cleaned_data.get(name)
        if not text:
            return
        try:
            self.cleaned_data[name] = read(text)
        except forms.ValidationError as error:
            self.add_error(name, error)


def _can_schedule(job_type: JobType) -> bool:
    return can_enqueue_manually(job_type) and not job_type.is_celery_task


def _is_touched(field: forms.BoundField) -> bool:
    value = field.value()
    return bool(field.errors) or (value not in (None, "", False) and str(value) != str(field.field.initial))


def _undo_line_breaks(value: object) -> object:
    """A browser posts each line break as CR LF."""
    return value.replace("\r\n", "\n") if isinstance(value, str) else value


def _without_blanks(options: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in options.items() if value not in (None, "")}


def _check_interval(count: int, unit: str) -> int:
    check_duration(count * UNIT_SECONDS[unit], MIN_INTERVAL, MAX_INTERVAL)
    return count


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
        if option in ScheduleFields.base_fields and (option, value) != ("jitter", 0)
    }
    return {option: _write(option, value, zone) for option, value in given.items()}


def _write(option: str, value: Any, zone: str) -> Any:
    if option == "run_group":
        return json.dumps(value, indent=2, ensure_ascii=False)
    if option in _DURATIONS and isinstance(value, int | float):
        return format_duration(value)
    if option in _TIMES:
        try:
            return format_time(datetime.fromisoformat(value), zone)
        except (TypeError, ValueError, OverflowError):
            return str(value)
    return value
