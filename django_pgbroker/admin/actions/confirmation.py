"""The confirmation page of an action: show its form, call its function and report the result as admin messages."""

from datetime import datetime
from functools import partial
from typing import Any

from django.contrib import messages
from django.contrib.admin import AdminSite, ModelAdmin
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.response import TemplateResponse
from django.utils.html import format_html
from django.utils.text import capfirst
from django.utils.translation import gettext as _
from django.utils.translation import ngettext

from django_pgbroker.admin.actions.buttons import record_result, token_input
from django_pgbroker.admin.actions.forms import ActionForm
from django_pgbroker.admin.actions.selection import Selection, describe_more
from django_pgbroker.admin.actions.shown import Outdated, Shown, hash_versions
from django_pgbroker.admin.display import link
from django_pgbroker.conf import current_database
from django_pgbroker.domain.action_report import ActionReport, RefusalKind
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import (
    ActionRefused,
    GroupNotFound,
    NotPermitted,
    PgbrokerError,
    ScheduleNotFound,
    WorkerNotFound,
)
from django_pgbroker.models import Job, RunGroup
from django_pgbroker.operations.actions.job_matcher import Preview
from django_pgbroker.operations.actions.results import ResultText, apply_to_each, load_function
from django_pgbroker.operations.queries.lookups import read_clock
from django_pgbroker.presenters.text import format_count, format_counted, job_label, run_group_label

#: Further refusals are only counted.
_NAMED_REFUSALS = 5

#: The POST parameter that marks a confirmed form.
CONFIRMED = "confirmed"

#: A longer button label is replaced by the action's name.
_MAX_BUTTON_LENGTH = 32

#: These are about the object, so other values in the form wouldn't help.
_FINAL_ERRORS = (Outdated, ActionRefused, GroupNotFound, ScheduleNotFound, WorkerNotFound)

TEMPLATE = "django_pgbroker/admin/confirmation.html"


class _ResultHTML(ResultText):
    def __init__(self, site: AdminSite, action: Action, target: str) -> None:
        super().__init__(action, target)
        self.site = site

    def describe_refusals(self, report: ActionReport) -> str:
        count = report.refused
        reasons = [f"{each.job_id}: {each.reason.removesuffix('.')}" for each in report.refusals[:_NAMED_REFUSALS]]
        if count > _NAMED_REFUSALS:
            reasons.append(describe_more(count - _NAMED_REFUSALS))
        text = ngettext("%(items)s was not changed (%(reasons)s).", "%(items)s were not changed (%(reasons)s).", count)
        return text % {"items": format_counted(count, self.noun), "reasons": "; ".join(reasons)}

    def name(self, noun: str, object_id: int | None, *, is_first: bool = False) -> str:
        model, label = (Job, job_label(object_id)) if noun == "job" else (RunGroup, run_group_label(object_id))
        return link(self.site, model, object_id, capfirst(label) if is_first else label)

    def format(self, template: str, **values: str) -> str:
        return format_html(template, **values)

    def count(self, number: int) -> str:
        return format_count(number)


def show_result(
    model_admin: "ModelAdmin[Any]", request: HttpRequest, action: Action, target: str, result: object
) -> None:
    """Add messages for the return value of an action's function. ``target`` describes the object."""
    record_result(request, result)
    for text, is_warning in _ResultHTML(model_admin.admin_site, action, target).describe(result):
        model_admin.message_user(request, text, messages.WARNING if is_warning else messages.SUCCESS)


def confirm_or_perform(model_admin: Any, request: HttpRequest, action: Action, selection: Selection) -> HttpResponse:
    """Handle the POST of a button or list action. The caller has checked the user's permission."""
    make_form = partial(
        ActionForm, action=action, subject=selection.subject, is_filter=isinstance(selection.target, Preview)
    )
    is_plain = not (selection.is_many or action.tone or action.needs_reason or action.takes_reason or action.parameters)
    is_submitted = is_plain or CONFIRMED in request.POST
    form = make_form(request.POST) if is_submitted else make_form(initial=selection.initial)
    try:
        shown = Shown.read(request)
        shown.check(model_admin, action, selection.objects, selection.objects)
        if not form.is_valid():
            return _render_confirmation(model_admin, request, action, selection, form)
        options = form.values() | {"actor": request.user, "reason": form.cleaned_data["reason"] or None}
        if action.takes_cutoff and shown.at:
            options["finished_before"] = datetime.fromisoformat(shown.at)
        with shown.unchanged(model_admin, action, selection.objects):
            result = _perform(action, selection.target, options)
    except NotPermitted as error:
        raise PermissionDenied(str(error)) from error
    except PgbrokerError as error:
        if CONFIRMED in request.POST and (selection.target is None or not isinstance(error, _FINAL_ERRORS)):
            form.add_error(None, str(error))
            return _render_confirmation(model_admin, request, action, selection, form)
        model_admin.message_user(request, str(error), messages.ERROR)
    else:
        show_result(model_admin, request, action, selection.phrase, result)
    return HttpResponseRedirect(selection.back_url)


def _perform(action: Action, target: Any, options: dict[str, Any]) -> object:
    call = partial(load_function(action, in_admin=True), **options, source="ui")
    if target is None:
        return call()
    if isinstance(target, list) and action.subject != "job":
        return apply_to_each(action, call, target, {PgbrokerError: RefusalKind.WRONG_STATE})
    return call(target)


def _describe_shown(model_admin: Any, request: HttpRequest, action: Action, selection: Selection) -> Shown:
    at = (Shown.read(request).at or read_clock(current_database()).isoformat()) if action.takes_cutoff else None
    return Shown(hash_versions(model_admin, action, selection.objects), selection.matches, at)


def _render_confirmation(
    model_admin: Any, request: HttpRequest, action: Action, selection: Selection, form: Any
) -> HttpResponse:
    request.current_app = model_admin.admin_site.name
    full_label = _(action.title) % {"target": selection.short}
    context = {
        **model_admin.admin_site.each_context(request),
        "opts": model_admin.model._meta,
        "media": model_admin.media,
        "title": _(action.title) % {"target": selection.phrase},
        "prompt": _(action.prompt) % {"target": selection.short or selection.phrase},
        "action": action,
        "consequence": _(action.consequence),
        "token_input": token_input(request),
        "shown_input": _describe_shown(model_admin, request, action, selection).as_input(),
        "choice": selection,
        "form": form,
        "confirmed": CONFIRMED,
        "answer": full_label if selection.short and len(full_label) <= _MAX_BUTTON_LENGTH else _(action.label),
    }
    return TemplateResponse(request, TEMPLATE, context)
