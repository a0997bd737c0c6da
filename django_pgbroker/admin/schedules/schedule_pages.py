"""The pages that create and edit a schedule, with its next instants before anything is saved, and that backfill one."""

from datetime import datetime
from typing import Any

from django import forms
from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.response import TemplateResponse
from django.utils.html import format_html

from django_pgbroker.admin.act_forms import ReasonForm
from django_pgbroker.admin.acting import ActingScreen
from django_pgbroker.admin.argument_pages import STORED, mark_of
from django_pgbroker.admin.choice import count_words
from django_pgbroker.admin.confirmation import CONFIRMED
from django_pgbroker.admin.display import link
from django_pgbroker.admin.outcome import tell_outcome
from django_pgbroker.admin.post_button import make_button
from django_pgbroker.admin.schedules.schedule_form import ScheduleForm
from django_pgbroker.admin.schedules.schedule_inputs import read_time, write_time
from django_pgbroker.admin.schedules.schedule_sections import preview_sections
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import NotPermitted, PgbrokerError
from django_pgbroker.domain.schedules.schedule_spec import read_schedule
from django_pgbroker.domain.schedules.schedule_words import describe_owner
from django_pgbroker.domain.verbs import BACKFILL_SCHEDULE, CREATE_SCHEDULE, EDIT_SCHEDULE
from django_pgbroker.models import Schedule
from django_pgbroker.operations.clock import read_clock
from django_pgbroker.operations.schedules.schedule_preview import preview_spec
from django_pgbroker.operations.schedules.schedule_runs import Backfill, backfill_schedule
from django_pgbroker.operations.schedules.schedule_verbs import create_schedule, edit_schedule

#: What the button sends that shows without saving.
PREVIEW = "preview"

FORM_TEMPLATE = "django_pgbroker/admin/schedule_form.html"
BACKFILL_TEMPLATE = "django_pgbroker/admin/backfill.html"


class BackfillForm(ReasonForm):
    """From when to when, by the clock of the schedule."""

    first = forms.CharField(max_length=60, label="From", widget=forms.TextInput(attrs={"autocomplete": "off"}))
    last = forms.CharField(max_length=60, label="To", widget=forms.TextInput(attrs={"autocomplete": "off"}))

    def fill(self, subject: Any) -> None:
        """Say whose clock it is."""
        self.zone = str(subject.time_zone or "UTC")
        self.fields["first"].help_text = f"By the clock of {self.zone}, as in 2026-05-05 12:00."
        self.fields[
            "last"
        ].help_text = "The end does not belong to it. What the timetable will still make is left to it."

    def clean_first(self) -> datetime:
        """An instant."""
        return read_time(self.cleaned_data["first"], self.zone)

    def clean_last(self) -> datetime:
        """An instant."""
        return read_time(self.cleaned_data["last"], self.zone)


def with_schedule_pages[S: type[ActingScreen]](screen: S) -> S:
    """Give the screen of schedules the buttons to create, to edit and to backfill."""
    buttons = [
        make_button(
            CREATE_SCHEDULE,
            _create,
            is_offered=lambda screen, request, _: screen.is_permitted(request, CREATE_SCHEDULE),
            is_for_one=False,
            label="Create a schedule",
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
    form = ScheduleForm(request.POST if begun else None, verb=CREATE_SCHEDULE)
    context = {"form": form, "back_url": screen.list_url(), "submit": "Create"}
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
            screen.message_user(request, format_html("Schedule {} created.", named), messages.SUCCESS)
            return HttpResponseRedirect(screen.page_url(schedule_id))
    return _draw_form(screen, request, "Create a schedule", context)


def _edit(screen: ActingScreen, request: HttpRequest, pk: int) -> HttpResponse:
    screen.require(request, EDIT_SCHEDULE)
    row = screen.get_object(request, str(pk))
    if row is None:
        return HttpResponseRedirect(screen.page_url(pk))
    screen.require(request, EDIT_SCHEDULE, row)
    if row.owner is not None:
        words = f"{row.name} is declared in {describe_owner(row.owner)}: change it there. It may be disabled here."
        screen.message_user(request, words, messages.ERROR)
        return HttpResponseRedirect(screen.page_url(pk))
    seen = mark_of(row.definition)
    is_outdated = request.POST.get(STORED, seen) != seen
    if is_outdated:
        words = "Somebody changed the schedule meanwhile. Nothing was saved: this is the new definition."
        screen.message_user(request, words, messages.ERROR)
    begun = (CONFIRMED in request.POST or PREVIEW in request.POST) and not is_outdated
    form = ScheduleForm(
        request.POST if begun else None,
        verb=EDIT_SCHEDULE,
        subject=row.definition,
        name=row.name,
        tenant=row.tenant.name,
    )
    context = {"form": form, "back_url": screen.page_url(pk), "submit": "Save", "hidden": [(STORED, seen)]}
    if begun and CONFIRMED in request.POST and form.is_valid():
        reason = form.cleaned_data["reason"] or None
        try:
            changed = edit_schedule(row.pk, form.definition(), actor=request.user, reason=reason, source="ui")
        except NotPermitted as error:
            raise PermissionDenied(str(error)) from error
        except PgbrokerError as error:
            form.blame(error)
        else:
            tell_outcome(screen, request, EDIT_SCHEDULE, screen.phrase_of(row), changed)
            return HttpResponseRedirect(screen.page_url(pk))
    return _draw_form(screen, request, f"Edit schedule {row.name}", context)


def _draw_form(screen: ActingScreen, request: HttpRequest, title: str, context: dict[str, Any]) -> HttpResponse:
    form = context["form"]
    if PREVIEW in request.POST and form.is_bound and form.is_valid():
        now = read_clock(get_settings().database)
        spec = read_schedule(form.definition())
        context["sections"] = preview_sections(spec, preview_spec(spec, now), now)
    return _draw(screen, request, FORM_TEMPLATE, title, context)


def _backfill(screen: ActingScreen, request: HttpRequest, pk: int) -> HttpResponse:
    screen.require(request, BACKFILL_SCHEDULE)
    row = screen.get_object(request, str(pk))
    if row is None:
        return HttpResponseRedirect(screen.page_url(pk))
    screen.require(request, BACKFILL_SCHEDULE, row)
    begun = CONFIRMED in request.POST or PREVIEW in request.POST
    form = BackfillForm(request.POST if begun else None, verb=BACKFILL_SCHEDULE, subject=row)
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
    return _draw(screen, request, BACKFILL_TEMPLATE, f"Backfill schedule {row.name}", context)


def _tell_backfill(screen: ActingScreen, request: HttpRequest, row: Any, found: Backfill) -> HttpResponse:
    if found.made:
        words = f"Schedule {row.name}: {count_words(len(found.made), 'occurrence')} made."
        screen.message_user(request, words, messages.SUCCESS)
    else:
        words = f"Schedule {row.name}: no occurrence of this range was left to be made; nothing changed."
        screen.message_user(request, words, messages.WARNING)
    return HttpResponseRedirect(screen.page_url(row.pk))


def _describe(found: Backfill, zone: str) -> str:
    if not found.instants:
        return "Nothing was due in this range."
    known = (
        f" {found.there_already:,} of the range were made before, and stay as they are." if found.there_already else ""
    )
    if not found.made:
        return f"Nothing to make.{known}"
    if len(found.made) == 1:
        return f"1 occurrence would be made, for {write_time(found.made[0], zone)}.{known}"
    first, last = write_time(found.made[0], zone), write_time(found.made[-1], zone)
    return f"{len(found.made):,} occurrences would be made, from {first} to {last}.{known}"


def _draw(
    screen: ActingScreen, request: HttpRequest, template: str, title: str, context: dict[str, Any]
) -> HttpResponse:
    request.current_app = screen.admin_site.name
    shared = {**screen.admin_site.each_context(request), "opts": screen.opts, "media": screen.media}
    words = {"title": title, "confirmed": CONFIRMED, "preview": PREVIEW}
    return TemplateResponse(request, template, {**shared, **words, **context})
