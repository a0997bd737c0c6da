"""The views that create, edit and backfill a schedule. Each can preview its result before saving."""

from collections.abc import Callable
from datetime import datetime
from typing import Any

from django import forms
from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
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
from django_pgbroker.admin.schedules.fields import format_time, parse_time
from django_pgbroker.admin.schedules.form import ScheduleForm
from django_pgbroker.conf import current_database
from django_pgbroker.domain.actions import BACKFILL_SCHEDULE, CREATE_SCHEDULE, EDIT_SCHEDULE
from django_pgbroker.domain.errors import NotPermitted, PgbrokerError
from django_pgbroker.domain.schedules.descriptions import describe_owner
from django_pgbroker.domain.schedules.spec import read_schedule
from django_pgbroker.models import Schedule
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.operations.schedules.actions import create_schedule, edit_schedule
from django_pgbroker.operations.schedules.manual_runs import Backfill, backfill_schedule
from django_pgbroker.operations.schedules.preview import preview_spec
from django_pgbroker.presenters.schedules import preview_sections
from django_pgbroker.presenters.text import format_count

#: The POST parameter of the preview button.
PREVIEW = "preview"

FORM_TEMPLATE = "django_pgbroker/admin/schedule_form.html"
BACKFILL_TEMPLATE = "django_pgbroker/admin/backfill.html"


class BackfillForm(ReasonForm):
    """The time range of a backfill, in the schedule's time zone."""

    first = forms.CharField(
        max_length=60, label=gettext_lazy("From"), widget=forms.TextInput(attrs={"autocomplete": "off"})
    )
    last = forms.CharField(
        max_length=60, label=gettext_lazy("To"), widget=forms.TextInput(attrs={"autocomplete": "off"})
    )

    def fill(self, subject: Any) -> None:
        self.zone = str(subject.time_zone or "UTC")
        self.fields["first"].help_text = _("A time in %(zone)s, such as 2026-05-05 12:00.") % {"zone": self.zone}
        self.fields["last"].help_text = _(
            "This time is excluded, as are occurrences that the scheduler has yet to create."
        )

    def clean_first(self) -> datetime:
        return parse_time(self.cleaned_data["first"], self.zone)

    def clean_last(self) -> datetime:
        return parse_time(self.cleaned_data["last"], self.zone)


def _create(model_admin: ActionAdmin, request: HttpRequest) -> HttpResponse:
    model_admin.require(request, CREATE_SCHEDULE)
    is_submitted = CONFIRMED in request.POST or PREVIEW in request.POST
    form = ScheduleForm(request.POST if is_submitted else None, action=CREATE_SCHEDULE)
    context = {"form": form, "back_url": model_admin.list_url(), "submit": _("Create")}
    if CONFIRMED in request.POST and form.is_valid():
        given = form.cleaned_data
        try:
            schedule_id = create_schedule(
                given["name"],
                form.definition(),
                is_enabled=given["is_enabled"],
                tenant=given["tenant"],
                actor=request.user,
                reason=given["reason"] or None,
                source="ui",
            )
        except NotPermitted as error:
            raise PermissionDenied(str(error)) from error
        except PgbrokerError as error:
            form.add_operation_error(error)
        else:
            schedule_link = link(model_admin.admin_site, Schedule, schedule_id, given["name"])
            model_admin.message_user(
                request, format_html(_("Schedule {name} was created."), name=schedule_link), messages.SUCCESS
            )
            return HttpResponseRedirect(model_admin.page_url(schedule_id))
    return _render_form(model_admin, request, _("Create a schedule"), context)


def _edit(model_admin: ActionAdmin, request: HttpRequest, pk: int) -> HttpResponse:
    if (row := model_admin.find_permitted(request, EDIT_SCHEDULE, pk)) is None:
        return HttpResponseRedirect(model_admin.page_url(pk))
    if row.owner is not None:
        message = _(
            "Schedule %(name)s is declared in %(owner)s. You can disable it here, but you must edit it in the code."
        ) % {"name": row.name, "owner": describe_owner(row.owner)}
        model_admin.message_user(request, message, messages.ERROR)
        return HttpResponseRedirect(model_admin.page_url(pk))
    stored_hash = hash_stored_value(row.definition)
    is_outdated = request.POST.get(STORED, stored_hash) != stored_hash
    if is_outdated:
        message = _(
            "The schedule was changed while you were editing it. Your changes were not saved. The form now "
            "shows the current definition."
        )
        model_admin.message_user(request, message, messages.ERROR)
    is_submitted = (CONFIRMED in request.POST or PREVIEW in request.POST) and not is_outdated
    form = ScheduleForm(
        request.POST if is_submitted else None,
        action=EDIT_SCHEDULE,
        subject=row.definition,
        name=row.name,
        tenant=row.tenant.name,
    )
    context = {
        "form": form,
        "back_url": model_admin.page_url(pk),
        "submit": _("Save"),
        "hidden": [(STORED, stored_hash)],
    }
    if is_submitted and CONFIRMED in request.POST and form.is_valid():
        reason = form.cleaned_data["reason"] or None
        definition = form.definition()
        if "job" in definition and isinstance(row.definition, dict):
            definition["tags"] = row.definition.get("tags")  # The form has no field for them.
        try:
            changed = edit_schedule(row.pk, definition, actor=request.user, reason=reason, source="ui")
        except NotPermitted as error:
            raise PermissionDenied(str(error)) from error
        except PgbrokerError as error:
            form.add_operation_error(error)
        else:
            show_result(model_admin, request, EDIT_SCHEDULE, model_admin.describe_row(row), changed)
            return HttpResponseRedirect(model_admin.page_url(pk))
    return _render_form(model_admin, request, _("Edit schedule %(name)s") % {"name": row.name}, context)


def _render_form(model_admin: ActionAdmin, request: HttpRequest, title: str, context: dict[str, Any]) -> HttpResponse:
    form = context["form"]
    if PREVIEW in request.POST and form.is_bound and form.is_valid():
        now = read_clock(current_database())
        spec = read_schedule(form.definition())
        sections = preview_sections(spec, preview_spec(spec, now))
        context["sections"] = HtmlRenderer(model_admin.admin_site, now, request).sections(sections)
    return render_page(model_admin, request, title, {**context, "preview": PREVIEW}, FORM_TEMPLATE)


def _backfill(model_admin: ActionAdmin, request: HttpRequest, pk: int) -> HttpResponse:
    if (row := model_admin.find_permitted(request, BACKFILL_SCHEDULE, pk)) is None:
        return HttpResponseRedirect(model_admin.page_url(pk))
    is_submitted = CONFIRMED in request.POST or PREVIEW in request.POST
    form = BackfillForm(request.POST if is_submitted else None, action=BACKFILL_SCHEDULE, subject=row)
    context: dict[str, Any] = {"form": form, "back_url": model_admin.page_url(pk)}
    if is_submitted and form.is_valid():
        is_dry = CONFIRMED not in request.POST
        given = form.cleaned_data
        try:
            found = backfill_schedule(
                row.pk,
                given["first"],
                given["last"],
                dry_run=is_dry,
                actor=request.user,
                reason=given["reason"] or None,
                source="ui",
            )
        except NotPermitted as error:
            raise PermissionDenied(str(error)) from error
        except PgbrokerError as error:
            form.add_error(None, str(error))
        else:
            if not is_dry:
                return _report_backfill(model_admin, request, row, found)
            context |= {"found": found, "words": _describe_backfill(found, form.zone), "count": len(found.created)}
    title = _("Backfill schedule %(name)s") % {"name": row.name}
    return render_page(model_admin, request, title, {**context, "preview": PREVIEW}, BACKFILL_TEMPLATE)


def _report_backfill(model_admin: ActionAdmin, request: HttpRequest, row: Any, found: Backfill) -> HttpResponse:
    if found.created:
        record_result(request, found)
        message = ngettext(
            "%(count)s occurrence of schedule %(name)s was created.",
            "%(count)s occurrences of schedule %(name)s were created.",
            len(found.created),
        ) % {"count": format_count(len(found.created)), "name": row.name}
        model_admin.message_user(request, message, messages.SUCCESS)
    else:
        message = _("Schedule %(name)s has no occurrences to create in this range. Nothing was changed.") % {
            "name": row.name
        }
        model_admin.message_user(request, message, messages.WARNING)
    return HttpResponseRedirect(model_admin.page_url(row.pk))


def _describe_backfill(found: Backfill, zone: str) -> str:
    if not found.times:
        return _("No occurrences were due in this range.")
    if not found.created:
        message = _("There are no occurrences to create.")
    elif len(found.created) == 1:
        message = _("1 occurrence will be created, for %(time)s.") % {"time": format_time(found.created[0], zone)}
    else:
        message = ngettext(
            "%(count)s occurrence will be created, from %(first)s to %(last)s.",
            "%(count)s occurrences will be created, from %(first)s to %(last)s.",
            len(found.created),
        )
        first, last = format_time(found.created[0], zone), format_time(found.created[-1], zone)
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
