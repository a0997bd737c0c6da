"""The confirmation page of an action: show its form, call its function and report the result as admin messages."""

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
from django_pgbroker.admin.display import link
from django_pgbroker.domain.action_report import ActionReport, RefusalKind
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.errors import NotPermitted, PgbrokerError
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.models import Job, RunGroup
from django_pgbroker.operations.actions.results import ResultText, apply_to_each, load_function
from django_pgbroker.presenters.text import format_count, format_counted, job_label, run_group_label

#: Further refusals are only counted.
_NAMED_REFUSALS = 5

#: The POST parameter that marks a confirmed form.
CONFIRMED = "confirmed"

#: A longer button label is replaced by the action's name.
_MAX_BUTTON_LENGTH = 32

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
        ActionForm, action=action, subject=selection.subject, is_filter=isinstance(selection.target, JobFilter)
    )
    needs_confirmation = selection.is_many or action.tone or action.needs_reason or action.parameters
    if needs_confirmation and CONFIRMED not in request.POST:
        return _render_confirmation(model_admin, request, action, selection, make_form(initial=selection.initial))
    form = make_form(request.POST)
    if not form.is_valid():
        return _render_confirmation(model_admin, request, action, selection, form)
    reason = form.cleaned_data["reason"] or None
    call = partial(
        load_function(action, in_admin=True), **form.values(), actor=request.user, reason=reason, source="ui"
    )
    try:
        if selection.target is None:
            result = call()
        elif isinstance(selection.target, list) and action.subject != "job":
            result = apply_to_each(action, call, selection.target, {PgbrokerError: RefusalKind.WRONG_STATE})
        else:
            result = call(selection.target)
    except NotPermitted as error:
        raise PermissionDenied(str(error)) from error
    except PgbrokerError as error:
        if CONFIRMED in request.POST:
            form.add_error(None, str(error))
            return _render_confirmation(model_admin, request, action, selection, form)
        model_admin.message_user(request, str(error), messages.ERROR)
    else:
        show_result(model_admin, request, action, selection.phrase, result)
    return HttpResponseRedirect(selection.back_url)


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
        "choice": selection,
        "form": form,
        "confirmed": CONFIRMED,
        "answer": full_label if selection.short and len(full_label) <= _MAX_BUTTON_LENGTH else _(action.label),
    }
    return TemplateResponse(request, TEMPLATE, context)
