"""The views that create, edit and backfill a schedule. Each can preview its result before saving."""

from datetime import datetime
from typing import Any

from django import forms
from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.response import TemplateResponse
from django.utils.html import format_html
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy, ngettext

from django_pgbroker.admin.acting import ActingScreen
from django_pgbroker.admin.action_form import ReasonForm
from django_pgbroker.admin.argument_pages import STORED, mark_of
from django_pgbroker.admin.confirmation import CONFIRMED
from django_pgbroker.admin.display import link
from django_pgbroker.admin.outcome import show_result
from django_pgbroker.admin.post_button import make_button
from django_pgbroker.admin.rendering import HtmlRenderer
from django_pgbroker.admin.schedules.schedule_form import ScheduleForm
from django_pgbroker.admin.schedules.schedule_inputs import read_time, write_time
from django_pgbroker.admin.submissions import record_result, token_input
from django_pgbroker.conf import current_database
from django_pgbroker.domain.actions import BACKFILL_SCHEDULE, CREATE_SCHEDULE, EDIT_SCHEDULE
from django_pgbroker.domain.errors import NotPermitted, PgbrokerError
from django_pgbroker.domain.schedules.schedule_spec import read_schedule
from django_pgbroker.domain.schedules.schedule_words import describe_owner
from django_pgbroker.models import Schedule
from django_pgbroker.operations.clock import read_clock
from django_pgbroker.operations.schedules.schedule_preview import preview_spec
from django_pgbroker.operations.schedules.schedule_runs import Backfill, backfill_schedule
from django_pgbroker.operations.schedules.schedule_verbs import create_schedule, edit_schedule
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
        return read_time(self.cleaned_data["first"], self.zone)

    def clean_last(self) -> datetime:
        return read_time(self.cleaned_data["last"], self.zone)


def with_schedule_pages[S: type[ActingScreen]](screen: S) -> S:
    """Add the create, edit and backfill buttons to the schedule admin."""
    buttons = [
        make_button(
            CREATE_SCHEDULE,
            _create,
            is_offered=lambda screen, request, _: screen.is_permitted(request, CREATE_SCHEDULE),
            is_for_one=False,
            label=gettext_lazy("Create a schedule"),
        ),
        make_button(
            EDIT_SCHEDULE,
            _edit,
            is_offered=lambda screen, request, row: (
                row is not None and row.owner is None and screen.is_permitted(request, EDIT_SCHEDULE, row)
            ),
            is_for_one=True,
        ),
        make_button(
            BACKFILL_SCHEDULE,
            _backfill,
            is_offered=lambda screen, request, row: (
                row is not None and screen.is_permitted(request, BACKFILL_SCHEDULE, row)
            ),
            is_for_one=True,
        ),
    ]
    for name, handler in buttons:
        setattr(screen, name, handler)
    return screen


def _create(screen: ActingScreen, request: HttpRequest) -> HttpResponse:
    screen.require(request, CREATE_SCHEDULE)
    begun = CONFIRMED in request.POST or PREVIEW in request.POST
    form = ScheduleForm(request.POST if begun else None, action=CREATE_SCHEDULE)
    context = {"form": form, "back_url": screen.list_url(), "submit": _("Create")}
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
            form.blame(error)
        else:
            named = link(screen.admin_site, Schedule, schedule_id, given["name"])
            screen.message_user(request, format_html(_("Schedule {name} was created."), name=named), messages.SUCCESS)
            return HttpResponseRedirect(screen.page_url(schedule_id))
    return _draw_form(screen, request, _("Create a schedule"), context)


def _edit(screen: ActingScreen, request: HttpRequest, pk: int) -> HttpResponse:
    screen.require(request, EDIT_SCHEDULE)
    row = screen.get_object(request, str(pk))
    if row is None:
        return HttpResponseRedirect(screen.page_url(pk))
    screen.require(request, EDIT_SCHEDULE, row)
    if row.owner is not None:
        words = _(
            "Schedule %(name)s is declared in %(owner)s. You can disable it here, but you must edit it in the code."
        ) % {"name": row.name, "owner": describe_owner(row.owner)}
        screen.message_user(request, words, messages.ERROR)
        return HttpResponseRedirect(screen.page_url(pk))
    seen = mark_of(row.definition)
    is_outdated = request.POST.get(STORED, seen) != seen
    if is_outdated:
        words = _(
            "The schedule was changed while you were editing it. Your changes were not saved. The form now "
            "shows the current definition."
        )
        screen.message_user(request, words, messages.ERROR)
    begun = (CONFIRMED in request.POST or PREVIEW in request.POST) and not is_outdated
    form = ScheduleForm(
        request.POST if begun else None,
        action=EDIT_SCHEDULE,
        subject=row.definition,
        name=row.name,
        tenant=row.tenant.name,
    )
    context = {"form": form, "back_url": screen.page_url(pk), "submit": _("Save"), "hidden": [(STORED, seen)]}
    if begun and CONFIRMED in request.POST and form.is_valid():
        reason = form.cleaned_data["reason"] or None
        definition = form.definition()
        if "job" in definition and isinstance(row.definition, dict):
            definition["tags"] = row.definition.get("tags")  # The form has no field for them.
        try:
            changed = edit_schedule(row.pk, definition, actor=request.user, reason=reason, source="ui")
        except NotPermitted as error:
            raise PermissionDenied(str(error)) from error
        except PgbrokerError as error:
            form.blame(error)
        else:
            show_result(screen, request, EDIT_SCHEDULE, screen.phrase_of(row), changed)
            return HttpResponseRedirect(screen.page_url(pk))
    return _draw_form(screen, request, _("Edit schedule %(name)s") % {"name": row.name}, context)


def _draw_form(screen: ActingScreen, request: HttpRequest, title: str, context: dict[str, Any]) -> HttpResponse:
    form = context["form"]
    if PREVIEW in request.POST and form.is_bound and form.is_valid():
        now = read_clock(current_database())
        spec = read_schedule(form.definition())
        sections = preview_sections(spec, preview_spec(spec, now))
        context["sections"] = HtmlRenderer(screen.admin_site, now, request).sections(sections)
    return _draw(screen, request, FORM_TEMPLATE, title, context)


def _backfill(screen: ActingScreen, request: HttpRequest, pk: int) -> HttpResponse:
    screen.require(request, BACKFILL_SCHEDULE)
    row = screen.get_object(request, str(pk))
    if row is None:
        return HttpResponseRedirect(screen.page_url(pk))
    screen.require(request, BACKFILL_SCHEDULE, row)
    begun = CONFIRMED in request.POST or PREVIEW in request.POST
    form = BackfillForm(request.POST if begun else None, action=BACKFILL_SCHEDULE, subject=row)
    context: dict[str, Any] = {"form": form, "back_url": screen.page_url(pk)}
    if begun and form.is_valid():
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
                return _tell_backfill(screen, request, row, found)
            context |= {"found": found, "words": _describe(found, form.zone), "count": len(found.made)}
    return _draw(screen, request, BACKFILL_TEMPLATE, _("Backfill schedule %(name)s") % {"name": row.name}, context)


def _tell_backfill(screen: ActingScreen, request: HttpRequest, row: Any, found: Backfill) -> HttpResponse:
    if found.made:
        record_result(request, found)
        words = ngettext(
            "%(count)s occurrence of schedule %(name)s was created.",
            "%(count)s occurrences of schedule %(name)s were created.",
            len(found.made),
        ) % {"count": format_count(len(found.made)), "name": row.name}
        screen.message_user(request, words, messages.SUCCESS)
    else:
        words = _("Schedule %(name)s has no occurrences to create in this range. Nothing was changed.") % {
            "name": row.name
        }
        screen.message_user(request, words, messages.WARNING)
    return HttpResponseRedirect(screen.page_url(row.pk))


def _describe(found: Backfill, zone: str) -> str:
    if not found.instants:
        return _("No occurrences were due in this range.")
    if not found.made:
        words = _("There are no occurrences to create.")
    elif len(found.made) == 1:
        words = _("1 occurrence will be created, for %(time)s.") % {"time": write_time(found.made[0], zone)}
    else:
        words = ngettext(
            "%(count)s occurrence will be created, from %(first)s to %(last)s.",
            "%(count)s occurrences will be created, from %(first)s to %(last)s.",
            len(found.made),
        )
        first, last = write_time(found.made[0], zone), write_time(found.made[-1], zone)
        words %= {"count": format_count(len(found.made)), "first": first, "last": last}
    if not found.there_already:
        return words
    known = ngettext(
        "%(count)s occurrence in this range already exists and will not be changed.",
        "%(count)s occurrences in this range already exist and will not be changed.",
        found.there_already,
    ) % {"count": format_count(found.there_already)}
    return f"{words} {known}"


def _draw(
    screen: ActingScreen, request: HttpRequest, template: str, title: str, context: dict[str, Any]
) -> HttpResponse:
    request.current_app = screen.admin_site.name
    shared = {**screen.admin_site.each_context(request), "opts": screen.opts, "media": screen.media}
    page = {"title": title, "confirmed": CONFIRMED, "preview": PREVIEW, "token_input": token_input(request)}
    return TemplateResponse(request, template, {**shared, **page, **context})
