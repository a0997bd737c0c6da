"""The forms for enqueueing, cloning and editing a job, with one field for each of the handler's parameters."""

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from django import forms
from django.template.defaultfilters import filesizeformat
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.actions.forms import (
    MAX_LIST_LENGTH,
    PriorityField,
    ReasonForm,
    TimeField,
    list_queues,
    set_choices,
)
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import InvalidArguments, InvalidPayload, PgbrokerError
from django_pgbroker.models import Tenant
from django_pgbroker.operations.enqueue.argument_fields import (
    OTHER_ARGUMENTS,
    ArgumentField,
    FieldKind,
    choice_text,
    read_arguments,
)


class ArgumentsForm(ReasonForm):
    """A job's arguments and a reason. ``argument_fields`` comes from ``list_fields()``."""

    def __init__(self, *args: Any, argument_fields: tuple[ArgumentField, ...], **options: Any) -> None:
        self.argument_fields = argument_fields
        super().__init__(*args, **options)
        fields = {_field_name(each.name): _make_field(each) for each in argument_fields}
        self.fields = {**fields, **self.fields}

    def groups(self) -> list[tuple[str, list[forms.BoundField]]]:
        """Return the fields under the headings "Arguments" and "Options"."""
        argument_names = [_field_name(each.name) for each in self.argument_fields]
        groups = [
            (_("Arguments"), [self[name] for name in argument_names]),
            (_("Options"), [self[name] for name in self.fields if name not in argument_names]),
        ]
        return [(title, fields) for title, fields in groups if fields]

    def arguments(self) -> dict[str, Any]:
        """Return the entered arguments by name, or raise ``InvalidArguments``."""
        return read_arguments(self.argument_fields, self.texts())

    def texts(self) -> dict[str, str]:
        return {each.name: self._text_of(each) for each in self.argument_fields}

    def values(self) -> dict[str, Any]:
        """Return the options that were entered."""
        given = {name: value for name, value in super().values().items() if "." not in name}
        return {name: value for name, value in given.items() if value not in {None, ""}}

    def add_operation_error(self, error: PgbrokerError) -> None:
        """Attach an error from the operation to the field that it is about."""
        if isinstance(error, InvalidArguments):
            field_name, message = _field_name(error.argument), error.reason
        elif isinstance(error, InvalidPayload):
            field_name, message = _field_name(_first_name(error.path)), str(error)
        else:
            message = str(error)
            mentioned = [name for name in self.fields if re.search(rf"\b{re.escape(name)}\b", message)]
            field_name = mentioned[0] if len(mentioned) == 1 else ""
        if field_name not in self.fields:
            field_name, message = "", str(error)
        self.add_error(field_name or None, message)

    def ask_for_secrets_again(self) -> None:
        """Add an error to each filled-in sensitive field. It is redisplayed empty, so its value would be lost."""
        for key in (_field_name(each.name) for each in self.argument_fields if each.is_sensitive):
            if self.data.get(key) and key not in self.errors:
                self.add_error(key, _("Enter this value again."))

    def _text_of(self, field: ArgumentField) -> str:
        value = self.cleaned_data[_field_name(field.name)]
        return {True: "true", False: "false"}[value] if isinstance(value, bool) else str(value)


class NewJobForm(ArgumentsForm):
    """Adds the queue and the priority of a new job."""

    #: The empty choice of the queue field, and the help text of the priority field.
    default_queue = gettext_lazy("Job type default")
    priority_help = gettext_lazy("From -100 to 100, or a named level. Leave blank to use the job type's priority.")

    queue = forms.ChoiceField(required=False, label=gettext_lazy("Queue"))
    priority = PriorityField(required=False, label=gettext_lazy("Priority"))

    def fill(self, subject: Any) -> None:
        """Offer the existing queues and those that the settings declare."""
        declared = get_settings().queues or {}
        set_choices(self, "queue", sorted({*list_queues(), *declared}), empty=str(self.default_queue))
        self.fields["priority"].help_text = self.priority_help


class EnqueueForm(NewJobForm):
    delay = forms.FloatField(
        required=False,
        min_value=0,
        label=gettext_lazy("Delay in seconds"),
        help_text=gettext_lazy("Leave blank to run the job immediately."),
    )
    run_at = TimeField(label=gettext_lazy("Or run at"))
    tenant = forms.ChoiceField(required=False, label=gettext_lazy("Tenant"))

    def fill(self, subject: Any) -> None:
        super().fill(subject)
        names = Tenant.objects.order_by("name").values_list("name", flat=True)[:MAX_LIST_LENGTH]
        set_choices(self, "tenant", list(names), empty=_("Default tenant"))


class CloneForm(NewJobForm):
    default_queue = gettext_lazy("Same as the original job")
    priority_help = gettext_lazy("From -100 to 100, or a named level. Leave blank to use the original job's priority.")


def _field_name(argument: str) -> str:
    """Return the field name for an argument. The dot distinguishes it from the options."""
    return f"argument.{argument.replace(' ', '-')}"


def describe_omitted(size: int) -> str:
    """Return the help text of a field whose stored value is left out."""
    return _(
        "The stored value is too large to show (%(size)s). Leave blank to keep it. To download it, go back to the "
        "previous page."
    ) % {"size": filesizeformat(size)}


def _make_field(field: ArgumentField) -> forms.Field:
    label = _("Other arguments") if field.name == OTHER_ARGUMENTS else field.name
    optional = _("Leave blank to use the handler's default.")
    hint = field.hint if field.is_required else f"{field.hint} {optional}".strip()
    if field.omitted_bytes:
        field, hint = replace(field, is_required=False), f"{field.hint} {describe_omitted(field.omitted_bytes)}".strip()
    shared: Mapping[str, Any] = {"label": label, "help_text": hint, "initial": field.initial}
    if field.is_sensitive:
        return _make_secret_field(field, hint)
    if field.kind is FieldKind.FLAG and field.is_required:
        return forms.BooleanField(required=False, **{**shared, "initial": field.initial == "true"})
    if field.kind in {FieldKind.FLAG, FieldKind.CHOICE}:
        values = field.choices or (True, False)
        choices = [("", "---------" if field.is_required else _("Handler default"))]
        choices += [(choice_text(value), choice_text(value)) for value in values]
        return forms.ChoiceField(required=field.is_required, choices=choices, **{**shared, "help_text": field.hint})
    return forms.CharField(required=field.is_required, strip=False, widget=_make_widget(field), **shared)


def _make_secret_field(field: ArgumentField, hint: str) -> forms.Field:
    hints = [field.hint, _("Leave blank to keep the stored value.")] if field.keeps_secret else [hint]
    if field.kind in {FieldKind.FLAG, FieldKind.CHOICE}:
        hints.append(
            _("Choices: %(choices)s.") % {"choices": ", ".join(map(choice_text, field.choices or (True, False)))}
        )
    return forms.CharField(
        label=field.name,
        required=field.is_required and not field.keeps_secret,
        strip=False,
        help_text=" ".join(filter(None, [_("Sensitive."), *hints])),
        widget=forms.PasswordInput(attrs={"autocomplete": "new-password"}),
    )


def _make_widget(field: ArgumentField) -> forms.Widget:
    if field.kind is FieldKind.JSON:
        rows = min(max((field.initial or "").count("\n") + 1, 2), 16)
        return forms.Textarea(attrs={"rows": rows, "spellcheck": "false", "class": "pgb-code"})
    if field.kind in {FieldKind.INTEGER, FieldKind.NUMBER}:
        return forms.NumberInput(attrs={"step": "any" if field.kind is FieldKind.NUMBER else "1"})
    return forms.TextInput(attrs={"autocomplete": "off"})


def _first_name(path: str) -> str:
    """Return the argument name in a path such as ``arguments.items[3].price``."""
    return path.removeprefix("arguments").removeprefix(".").partition(".")[0].partition("[")[0]
