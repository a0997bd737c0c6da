"""The form of a confirmation page: one field for each of the action's parameters, and a reason."""

from datetime import UTC, datetime
from typing import Any, assert_never

from django import forms
from django.utils import timezone
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.action_types import Action, Kind, Parameter
from django_pgbroker.domain.options import HIGHEST_PRIORITY, LOWEST_PRIORITY
from django_pgbroker.domain.payload import read_json
from django_pgbroker.domain.validation import MAX_TEXT_LENGTH
from django_pgbroker.models import Queue, Tenant

#: The maximum number of choices in a select box.
MAX_LIST_LENGTH = 1_000


class TimeField(forms.DateTimeField):
    """An optional time in the current time zone, which the help text names."""

    def __init__(self, **options: Any) -> None:
        widget = forms.DateTimeInput(attrs={"type": "datetime-local"}, format="%Y-%m-%dT%H:%M")
        super().__init__(**{"required": False, "widget": widget, **options})

    def to_python(self, value: Any) -> datetime | None:
        """Return an aware time, even if ``USE_TZ`` is off."""
        time = super().to_python(value)
        return timezone.make_aware(time) if time is not None and timezone.is_naive(time) else time

    def get_bound_field(self, form: forms.BaseForm, field_name: str) -> forms.BoundField:
        bound = super().get_bound_field(form, field_name)
        zone = _("Time zone: %(zone)s.") % {"zone": timezone.get_current_timezone_name()}
        bound.help_text = f"{self.help_text} {zone}".lstrip()
        return bound


class PriorityField(forms.CharField):
    """A priority as an integer or as the name of a level."""

    def clean(self, value: Any) -> int | str:
        text: str = super().clean(value)
        levels = get_settings().priority_levels
        if not text or text in levels:
            return text
        # Check the length first, because int() rejects very long input.
        if len(text) < 5 and text.removeprefix("-").isdecimal() and LOWEST_PRIORITY <= int(text) <= HIGHEST_PRIORITY:
            return int(text)
        if levels:
            message = _("Enter a whole number from %(lowest)s to %(highest)s, or one of these levels: %(levels)s.")
        else:
            message = _("Enter a whole number from %(lowest)s to %(highest)s.")
        raise forms.ValidationError(
            message % {"lowest": LOWEST_PRIORITY, "highest": HIGHEST_PRIORITY, "levels": ", ".join(levels)}
        )


class JSONField(forms.CharField):
    """Any JSON value. Unlike Django's field, it keeps empty values such as ``[]`` and reports the syntax error."""

    def clean(self, value: Any) -> Any:
        text = super().clean(value)
        try:
            return read_json(text) if text else None
        except ValueError as error:
            raise forms.ValidationError(_("Enter valid JSON (%(error)s).") % {"error": error}) from error


class ReasonForm(forms.Form):
    """The base of all action forms.

    Args:
        action: Determines whether the reason is required.
        subject: The model instance, if the action applies to one.
    """

    reason = forms.CharField(
        max_length=MAX_TEXT_LENGTH,
        label=gettext_lazy("Reason"),
        help_text=gettext_lazy("Recorded in the audit log."),
        widget=forms.TextInput(attrs={"autocomplete": "off"}),
    )

    def __init__(self, *args: Any, action: Action, subject: Any = None, **options: Any) -> None:
        super().__init__(*args, **options)
        self.action = action
        self.fields["reason"].required = action.needs_reason
        self.fill(subject)
        self.order_fields([name for name in self.fields if name != "reason"])

    def fill(self, subject: Any) -> None:
        """Add or adjust the fields that depend on the subject."""

    def values(self) -> dict[str, Any]:
        """Return the keyword arguments for the action's function, except the reason."""
        return {name: value for name, value in self.cleaned_data.items() if name != "reason"}


class ActionForm(ReasonForm):
    """The form for any declared action. Set ``is_filter`` if the jobs are selected by a filter."""

    def __init__(self, *args: Any, is_filter: bool = False, **options: Any) -> None:
        self.is_filter = is_filter
        super().__init__(*args, **options)

    def fill(self, subject: Any) -> None:
        for parameter in self.action.parameters:
            if parameter.kind is Kind.START:
                self.fields["delay"] = forms.FloatField(required=False, min_value=0, label=_("Delay in minutes"))
                self.fields["run_at"] = TimeField(label=_("Or run at"), validators=[_validate_future])
            elif self.is_filter or not parameter.filter_only:
                self.fields[parameter.name] = _make_field(parameter, subject)

    def clean(self) -> dict[str, Any]:
        values: dict[str, Any] = super().clean() or {}
        for parameter in self.action.parameters:
            if parameter.kind is Kind.START and not self.errors:
                given = sum(values[name] is not None for name in ("delay", "run_at"))
                if given == 2 or (parameter.required and not given):
                    raise forms.ValidationError(_("Enter either a delay or a time."))
                if values["delay"] is not None:
                    values["delay"] *= 60
        return values


def _make_field(parameter: Parameter, subject: Any) -> forms.Field:  # noqa: PLR0911
    assert parameter.kind is not Kind.START
    options: dict[str, Any] = {
        "label": _(parameter.label),
        "help_text": _(parameter.help),
        "required": parameter.required,
        "initial": parameter.initial(subject) if parameter.initial else parameter.default,
    }
    if parameter.choices or parameter.kind is Kind.QUEUE:
        names = parameter.choices(subject) if parameter.choices else list_queues()
        return forms.ChoiceField(choices=[(name, name) for name in names], **options)
    match parameter.kind:
        case Kind.FLAG:
            return forms.BooleanField(**options)
        case Kind.INTEGER | Kind.NUMBER:
            field_class: Any = forms.IntegerField if parameter.kind is Kind.INTEGER else forms.FloatField
            field: forms.Field = field_class(min_value=parameter.minimum, max_value=parameter.maximum, **options)
            return field
        case Kind.NAME:
            return forms.CharField(max_length=parameter.maximum, **options)
        case Kind.LONG_TEXT:
            return forms.CharField(max_length=parameter.maximum, widget=forms.Textarea({"rows": 6}), **options)
        case Kind.TENANT:
            return forms.CharField(validators=[_validate_tenant], **options)
        case Kind.PRIORITY:
            return PriorityField(**options)
        case Kind.JSON | Kind.ARGUMENTS:
            return JSONField(widget=forms.Textarea({"rows": 4, "class": "pgb-code"}), **options)
        case Kind.TIME:
            return TimeField(validators=[_validate_future], **options)
    assert_never(parameter.kind)


def _validate_future(time: datetime) -> None:
    if time <= datetime.now(UTC):
        raise forms.ValidationError(_("Enter a time in the future."))


def _validate_tenant(name: str) -> None:
    """Reject unknown names, so that a typo does not create a tenant."""
    if "\x00" in name or not Tenant.objects.filter(name=name).exists():
        raise forms.ValidationError(_("There is no tenant with this name."))


def list_queues() -> list[str]:
    """Return the names of the existing queues."""
    return list(Queue.objects.order_by("name").values_list("name", flat=True)[:MAX_LIST_LENGTH])


def set_choices(form: forms.Form, name: str, names: list[str], empty: str = "") -> None:
    """Set the choices of a field. ``empty`` is the label of the blank choice, if there is one."""
    field = form.fields[name]
    assert isinstance(field, forms.ChoiceField)
    field.choices = [*([("", empty)] if empty else []), *((each, each) for each in names)]
