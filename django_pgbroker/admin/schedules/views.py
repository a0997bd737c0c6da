"""The views that create, edit and backfill a schedule. Each can preview its result before saving."""

from collections.abc import Callable
from datetime import datetime, timedelta
from functools import partial
from typing import Any

from django import forms
from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils import timezone
from django.utils.html import format_html
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from django_pgbroker.admin.actions.base import ActionAdmin
from django_pgbroker.admin.actions.buttons import record_result
from django_pgbroker.admin.actions.confirmation import CONFIRMED, show_result
from django_pgbroker.admin.actions.forms import ReasonForm
from django_pgbroker.admin.display import link
from django_pgbroker.admin.job_views import STORED, hash_stored_value, render_page
from django_pgbroker.admin.rendering import HtmlRenderer
from django_pgbroker.admin.schedules.fields import parse_time
from django_pgbroker.admin.schedules.form import ScheduleForm
from django_pgbroker.conf import current_database
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import BACKFILL_SCHEDULE, CREATE_SCHEDULE, EDIT_SCHEDULE
from django_pgbroker.domain.errors import NotPermitted, PgbrokerError, ScheduleNotFound
from django_pgbroker.domain.schedules.descriptions import describe_owner
from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.domain.validation import describe_time
from django_pgbroker.models import Schedule
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.operations.schedules.actions import create_schedule, edit_schedule
from django_pgbroker.operations.schedules.changes import holding_definition
from django_pgbroker.operations.schedules.manual_runs import Backfill, backfill_schedule
from django_pgbroker.operations.schedules.preview import preview_spec
from django_pgbroker.presenters.schedules import preview_sections
from django_pgbroker.presenters.text import format_count, name_schedule, with_tenant

#: The POST parameter of the preview button.
PREVIEW = "preview"

FORM_TEMPLATE = "django_pgbroker/admin/schedule_form.html"
BACKFILL_TEMPLATE = "django_pgbroker/admin/backfill.html"


#: The value of the preview button that shows the fields of the chosen job type.
SHOW_ARGUMENTS = "arguments"

#: The hidden field with the job type whose arguments the page showed.
SHOWN_JOB = "shown_job"


class BackfillForm(ReasonForm):
    """The time range of a backfill, in the current time zone."""

    first = forms.CharField(
        max_length=60, label=gettext_lazy("From"), widget=forms.TextInput(attrs={"autocomplete": "off"})
    )
    last = forms.CharField(
        max_length=60,
        label=gettext_lazy("To"),
        widget=forms.TextInput(attrs={"autocomplete": "off"}),
        help_text=gettext_lazy("This time is excluded, as are occurrences that the scheduler has yet to create."),
    )

    def fill(self, subject: Any) -> None:
        zone = timezone.get_current_timezone_name()
        self.fields["first"].help_text = _("A time in %(zone)s, such as 2026-05-05 12:00.") % {"zone": zone}

    def clean_first(self) -> datetime:
        return parse_time(self.cleaned_data["first"], timezone.get_current_timezone())

    def clean_last(self) -> datetime:
        return parse_time(self.cleaned_data["last"], timezone.get_current_timezone())


def _create(model_admin: ActionAdmin, request: HttpRequest) -> HttpResponse:
    model_admin.require(request, CREATE_SCHEDULE)
    form = _open_form(model_admin, request, CREATE_SCHEDULE)
    if CONFIRMED in request.POST and form.is_valid():
        given = form.cleaned_data
        try:
            schedule_id = create_schedule(
                given["name"],
                form.definition(),
                is_enabled=given["is_enabled"],
                tenant=given["tenant"],
                **_audited(request, form),
            )
        except NotPermitted as error:
            raise PermissionDenied(str(error)) from error
        except PgbrokerError as error:
            form.add_operation_error(error)
        else:
            name = link(model_admin.admin_site, Schedule, schedule_id, with_tenant(given["name"], given["tenant"]))
            model_admin.message_user(
                request, format_html(_("Schedule {name} was created."), name=name), messages.SUCCESS
            )
            return HttpResponseRedirect(model_admin.page_url(schedule_id))
    context = {"form": form, "back_url": model_admin.list_url(), "submit": _("Create")}
    return _render_form(model_admin, request, _("Create a schedule"), context)


def _edit(model_admin: ActionAdmin, request: HttpRequest, pk: int) -> HttpResponse:
    if (row := model_admin.find_permitted(request, EDIT_SCHEDULE, pk)) is None:
        return model_admin.report_missing(request, pk)
    if row.owner is not None:
        message = _(
            "Schedule %(name)s is declared in %(owner)s. You can disable it here, but you must edit it in the code."
        ) % {"name": name_schedule(row), "owner": describe_owner(row.owner)}
        model_admin.message_user(request, message, messages.ERROR)
        return HttpResponseRedirect(model_admin.page_url(pk))
    stored_hash = hash_stored_value(row.definition)
    if request.POST.get(STORED, stored_hash) != stored_hash:
        return _report_newer_edit(model_admin, request, row)
    form = _open_form(model_admin, request, EDIT_SCHEDULE, row)
    if CONFIRMED in request.POST and form.is_valid():
        audited = _audited(request, form)
        try:
            with holding_definition(EDIT_SCHEDULE, pk, **audited) as definition:
                if definition != row.definition:
                    return _report_newer_edit(model_admin, request, row)
                changed = edit_schedule(pk, form.definition(), **audited)
        except NotPermitted as error:
            raise PermissionDenied(str(error)) from error
        except ScheduleNotFound:
            return model_admin.report_missing(request, pk)
        except PgbrokerError as error:
            form.add_operation_error(error)
        else:
            show_result(model_admin, request, EDIT_SCHEDULE, model_admin.describe_row(row), changed)
            return HttpResponseRedirect(model_admin.page_url(pk))
    context = {"form": form, "back_url": model_admin.page_url(pk), "submit": _("Save")}
    title = _("Edit schedule %(name)s") % {"name": name_schedule(row)}
    return _render_form(model_admin, request, title, {**context, "hidden": [(STORED, stored_hash)]})


def _open_form(model_admin: ActionAdmin, request: HttpRequest, action: Action, row: Any = None) -> ScheduleForm:
    """Return the posted form. If it has another job type than the page showed, ask for that one's arguments first."""
    posted = request.POST
    if CONFIRMED not in posted and PREVIEW not in posted:
        return ScheduleForm(None, action=action, schedule=row)
    if posted.get(SHOWN_JOB, posted.get("job")) != posted.get("job"):
        draft = ScheduleForm(posted, action=action, schedule=row, is_draft=True)
        if draft.argument_fields and CONFIRMED in posted:
            message = _("The schedule has not been saved yet. First fill in the arguments of %(job_type)s.")
            model_admin.message_user(request, message % {"job_type": draft.job_name}, messages.WARNING)
        if draft.argument_fields or posted.get(PREVIEW) == SHOW_ARGUMENTS:
            return draft
    return ScheduleForm(posted, action=action, schedule=row)


def _render_form(model_admin: ActionAdmin, request: HttpRequest, title: str, context: dict[str, Any]) -> HttpResponse:
    form = context["form"]
    if PREVIEW in request.POST and form.is_valid():
        now = read_clock(current_database())
        spec = read_schedule(form.definition())
        sections = preview_sections(spec, preview_spec(spec, now))
        context["sections"] = HtmlRenderer(model_admin.admin_site, now, request).sections(sections)
    if form.is_bound:
        form.ask_for_secrets_again()
    context["hidden"] = [*context.get("hidden", ()), (SHOWN_JOB, form.job_name)]
    context |= {"preview": PREVIEW, "show_arguments": SHOW_ARGUMENTS}
    return render_page(model_admin, request, title, context, FORM_TEMPLATE)


def _backfill(model_admin: ActionAdmin, request: HttpRequest, pk: int) -> HttpResponse:
    if (row := model_admin.find_permitted(request, BACKFILL_SCHEDULE, pk)) is None:
        return model_admin.report_missing(request, pk)
    is_submitted = CONFIRMED in request.POST or PREVIEW in request.POST
    form = BackfillForm(request.POST if is_submitted else None, action=BACKFILL_SCHEDULE)
    context: dict[str, Any] = {"form": form, "back_url": model_admin.page_url(pk), "preview": PREVIEW}
    if form.is_valid():
        audited = _audited(request, form)
        backfill = partial(backfill_schedule, pk, form.cleaned_data["first"], **audited)
        try:
            with holding_definition(BACKFILL_SCHEDULE, pk, **audited) as definition:
                found = backfill(last=form.cleaned_data["last"], dry_run=True)
                shown = hash_stored_value({"definition": definition, "times": [*map(str, found.created)]})
                is_confirmed = CONFIRMED in request.POST and request.POST.get(STORED, shown) == shown
                if is_confirmed and found.created:
                    # An occurrence that has become due since the dry run must stay out.
                    found = backfill(last=found.created[-1] + timedelta.resolution)
        except NotPermitted as error:
            raise PermissionDenied(str(error)) from error
        except ScheduleNotFound:
            return model_admin.report_missing(request, pk)
        except PgbrokerError as error:
            form.add_error(None, str(error))
        else:
            if is_confirmed:
                return _report_backfill(model_admin, request, row, found)
            if CONFIRMED in request.POST:
                message = _(
                    "Nothing was changed, because the range, the schedule or its occurrences differ from the preview. "
                    "Check the new preview below."
                )
                model_admin.message_user(request, message, messages.WARNING)
            context |= {"words": _describe_backfill(found), "count": len(found.created), "hidden": [(STORED, shown)]}
    title = _("Backfill schedule %(name)s") % {"name": name_schedule(row)}
    return render_page(model_admin, request, title, context, BACKFILL_TEMPLATE)


def _audited(request: HttpRequest, form: ReasonForm) -> dict[str, Any]:
    return {"actor": request.user, "reason": form.cleaned_data["reason"] or None, "source": "ui"}


def _report_newer_edit(model_admin: ActionAdmin, request: HttpRequest, row: Any) -> HttpResponse:
    message = _(
        "Nothing was changed, because schedule %(name)s was edited after you opened the form. Check it, and then edit "
        "it again."
    )
    model_admin.message_user(request, message % {"name": name_schedule(row)}, messages.ERROR)
    return HttpResponseRedirect(model_admin.page_url(row.pk))


def _report_backfill(model_admin: ActionAdmin, request: HttpRequest, row: Any, found: Backfill) -> HttpResponse:
    if found.created:
        record_result(request, found)
        message = ngettext(
            "%(count)s occurrence of schedule %(name)s was created.",
            "%(count)s occurrences of schedule %(name)s were created.",
            len(found.created),
        ) % {"count": format_count(len(found.created)), "name": name_schedule(row)}
        model_admin.message_user(request, message, messages.SUCCESS)
    else:
        message = _("Schedule %(name)s has no occurrences to create in this range. Nothing was changed.") % {
            "name": name_schedule(row)
        }
        model_admin.message_user(request, message, messages.WARNING)
    return HttpResponseRedirect(model_admin.page_url(row.pk))


def _describe_backfill(found: Backfill) -> str:
    if not found.times:
        return _("No occurrences were due in this range.")
    if not found.created:
        message = _("There are no occurrences to create.")
    elif len(found.created) == 1:
        message = _("1 occurrence will be created, for %(time)s.") % {"time": describe_time(found.created[0])}
    else:
        message = ngettext(
            "%(count)s occurrence will be created, from %(first)s to %(last)s.",
            "%(count)s occurrences will be created, from %(first)s to %(last)s.",
            len(found.created),
        )
        first, last = describe_time(found.created[0]), describe_time(found.created[-1])
        message %= {"count": format_count(len(found.created)), "first": first, "last": last}
    if not found.existing:
        return message
    known = ngettext(
        "%(count)s occurrence in this range already exists and will not be changed.",
        "%(count)s occurrences in this range already exist and will not be changed.",
        found.existing,
    ) % {"count": format_count(found.existing)}
    return f"{message} {known}"


VIEWS: dict[str, Callable[..., HttpResponse]] = {
    CREATE_SCHEDULE.name: _create,
    EDIT_SCHEDULE.name: _edit,
    BACKFILL_SCHEDULE.name: _backfill,
}
