"""What a confirmation page asks for: a reason, and the values that a verb needs. Named by the acts of the screens."""

from datetime import UTC, datetime
from typing import Any

from django import forms
from django.utils import timezone
from django.utils.text import format_lazy
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.domain.options import LONGEST_TEXT
from django_pgbroker.domain.priorities import HIGHEST_PRIORITY, LOWEST_PRIORITY
from django_pgbroker.domain.queue_settings import LONGEST_AGEING_SECONDS
from django_pgbroker.domain.verbs import Verb
from django_pgbroker.models import Queue
from django_pgbroker.operations.failures.error_groups import LONGEST_NOTE

#: A longer list of queues helps nobody.
LONGEST_LIST = 1_000


class MomentField(forms.DateTimeField):
    """A time in the zone that the admin shows, which its help names."""

    def __init__(self, **options: Any) -> None:
        widget = forms.DateTimeInput(attrs={"type": "datetime-local"}, format="%Y-%m-%dT%H:%M")
        super().__init__(required=False, widget=widget, **options)

    def to_python(self, value: Any) -> datetime | None:
        """Aware, also where ``USE_TZ`` is off and Django leaves it naive."""
        read = super().to_python(value)
        return timezone.make_aware(read) if read is not None and timezone.is_naive(read) else read

    def get_bound_field(self, form: forms.BaseForm, field_name: str) -> forms.BoundField:
        """With the zone of this request in the help."""
        self.help_text = _("Time zone: %(zone)s.") % {"zone": timezone.get_current_timezone_name()}
        return super().get_bound_field(form, field_name)


class ReasonForm(forms.Form):
    """A reason; the forms below add values.

    Args:
        verb: says whether a reason must be given.
        subject: the queue or the worker, where it is one.
    """

    field_order: list[str] | None = None

    reason = forms.CharField(
        max_length=LONGEST_TEXT,
        label=gettext_lazy("Reason"),
        help_text=gettext_lazy("Recorded in the audit log."),
        widget=forms.TextInput(attrs={"autocomplete": "off"}),
    )

    def __init__(self, *args: Any, verb: Verb, subject: Any = None, **options: Any) -> None:
        super().__init__(*args, **options)
        self.fields["reason"].required = verb.needs_reason
        self.order_fields([name for name in self.fields if name != "reason"])
        self.fill(subject)

    def fill(self, subject: Any) -> None:
        """Set initial values and choices by what it is done to."""

    def values(self) -> dict[str, Any]:
        """What was given beside the reason, as the arguments of the operation."""
        return {name: value for name, value in self.cleaned_data.items() if name != "reason"}


def check_ahead(moment: datetime | None) -> datetime | None:
    """A time that is to come.

    Raises:
        ValidationError: it has passed.
    """
    if moment is not None and moment <= datetime.now(UTC):
        raise forms.ValidationError(_("Enter a time in the future."))
    return moment


class PostponeForm(ReasonForm):
    """By how long, or until when."""

    delay = forms.FloatField(
        required=False, min_value=0, label=gettext_lazy("Delay in minutes"), widget=forms.NumberInput
    )
    run_at = MomentField(label=gettext_lazy("Or run at"))

    def clean_run_at(self) -> datetime | None:
        """A time ahead."""
        return check_ahead(self.cleaned_data["run_at"])

    def clean(self) -> dict[str, Any]:
        """One of both, the delay in seconds."""
        given: dict[str, Any] = super().clean() or {}
        delay, run_at = given.get("delay"), given.get("run_at")
        if not self.errors and (delay is None) is (run_at is None):
            raise forms.ValidationError(_("Enter either a delay or a time."))
        return given | {"delay": None if delay is None else delay * 60}


class PriorityForm(ReasonForm):
    """The new priority."""

    priority = forms.IntegerField(
        min_value=LOWEST_PRIORITY,
        max_value=HIGHEST_PRIORITY,
        label=gettext_lazy("Priority"),
        help_text=format_lazy(
            gettext_lazy("From {lowest} to {highest}. Jobs with a higher priority run first."),
            lowest=LOWEST_PRIORITY,
            highest=HIGHEST_PRIORITY,
        ),
    )


class MoveForm(ReasonForm):
    """The other queue."""

    queue = forms.ChoiceField(label=gettext_lazy("Queue"))

    def fill(self, subject: Any) -> None:
        """Offer the queues there are."""
        offer_names(self, "queue", list_queues())


class RedriveForm(ReasonForm):
    """With which attempts, and how fast."""

    keep_attempts = forms.BooleanField(
        required=False,
        label=gettext_lazy("Allow only one more attempt"),
        help_text=gettext_lazy("If unchecked, each job gets its full number of attempts again."),
    )
    per_second = forms.FloatField(
        required=False,
        min_value=0.01,
        label=gettext_lazy("Maximum jobs per second"),
        help_text=gettext_lazy("Leave blank for no limit. A rate-limited redrive runs as a background job."),
    )


class PlainRedriveForm(ReasonForm):
    """With which attempts: for jobs that are named, which no pace is for."""

    keep_attempts = RedriveForm.base_fields["keep_attempts"]


class PauseForm(ReasonForm):
    """Until when."""

    until = MomentField(label=gettext_lazy("Resume automatically at"))

    def clean_until(self) -> datetime | None:
        """A time ahead."""
        return check_ahead(self.cleaned_data["until"])


class AgeingForm(ReasonForm):
    """The seconds of waiting that weigh as much as one step of priority."""

    ageing_seconds = forms.IntegerField(
        min_value=0,
        max_value=LONGEST_AGEING_SECONDS,
        label=gettext_lazy("Ageing interval in seconds"),
        help_text=gettext_lazy(
            "Waiting this long counts as one priority level. Enter 0 to ignore priorities and run the oldest job first."
        ),
    )

    def fill(self, subject: Any) -> None:
        """Begin with what it is."""
        self.fields["ageing_seconds"].initial = subject.ageing_seconds


class NoteForm(ReasonForm):
    """What is known about an error."""

    note = forms.CharField(
        required=False,
        max_length=LONGEST_NOTE,
        label=gettext_lazy("Note"),
        widget=forms.Textarea(attrs={"rows": 6}),
        help_text=gettext_lazy("Leave blank to remove the note."),
    )

    def fill(self, subject: Any) -> None:
        """Begin with the note that is there."""
        self.fields["note"].initial = subject.note


class ResizeForm(ReasonForm):
    """The new number of slots."""

    concurrency = forms.IntegerField(
        min_value=1,
        max_value=10_000,
        label=gettext_lazy("Concurrency"),
        help_text=gettext_lazy("The number of jobs that the worker runs at the same time."),
    )

    def fill(self, subject: Any) -> None:
        """Begin with what it is."""
        self.fields["concurrency"].initial = subject.ordered_concurrency or subject.concurrency


class ServedQueueForm(ReasonForm):
    """One of the queues that a worker serves and that are not paused on it."""

    queue = forms.ChoiceField(label=gettext_lazy("Queue"))

    def fill(self, subject: Any) -> None:
        """Offer them."""
        offer_names(self, "queue", [name for name in subject.queues if name not in subject.paused_queues])


class LeftQueueForm(ReasonForm):
    """One of the queues that are paused on a worker."""

    queue = forms.ChoiceField(label=gettext_lazy("Queue"))

    def fill(self, subject: Any) -> None:
        """Offer them."""
        offer_names(self, "queue", list(subject.paused_queues))


def list_queues() -> list[str]:
    """The names of the queues there are."""
    return list(Queue.objects.order_by("name").values_list("name", flat=True)[:LONGEST_LIST])


def offer_names(form: forms.Form, name: str, names: list[str], empty: str = "") -> None:
    """Let one field choose among names.

    Args:
        form: with the field.
        name: of the field.
        names: to choose from.
        empty: what no choice means, where none need be made.
    """
    field = form.fields[name]
    assert isinstance(field, forms.ChoiceField)
    field.choices = [*([("", empty)] if empty else []), *((each, each) for each in names)]
