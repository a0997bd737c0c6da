"""The confirmation page of an action: show its form, call its function and report the result."""

from functools import partial
from typing import Any

from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.response import TemplateResponse
from django.utils.translation import gettext as _

from django_pgbroker.admin.action_form import ActionForm
from django_pgbroker.admin.choice import Choice
from django_pgbroker.admin.outcome import show_result
from django_pgbroker.admin.submissions import token_input
from django_pgbroker.domain.action import Action
from django_pgbroker.domain.actions import REDRIVE_JOB, RETRY_JOB
from django_pgbroker.domain.errors import NotPermitted, PgbrokerError
from django_pgbroker.domain.job_filter import JobFilter
from django_pgbroker.domain.verb_report import RefusalKind
from django_pgbroker.operations.action_results import apply_to_each, load_function

#: The POST parameter that marks a confirmed form.
CONFIRMED = "confirmed"

#: A longer button label is replaced by the action's name.
_MAX_BUTTON_LENGTH = 32

TEMPLATE = "django_pgbroker/admin/confirmation.html"


def confirm_or_carry_out(screen: Any, request: HttpRequest, action: Action, choice: Choice) -> HttpResponse:
    """Handle the POST of a button or list action. The caller has checked the user's permission."""
    make_form = partial(
        ActionForm, action=action, subject=choice.subject, is_filter=isinstance(choice.target, JobFilter)
    )
    needs_confirmation = choice.is_many or action.tone or action.needs_reason or action.parameters
    if needs_confirmation and CONFIRMED not in request.POST:
        return _ask(screen, request, action, choice, make_form(initial=choice.initial))
    form = make_form(request.POST)
    if not form.is_valid():
        return _ask(screen, request, action, choice, form)
    reason = form.cleaned_data["reason"] or None
    call = partial(
        load_function(action, in_admin=True), **form.values(), actor=request.user, reason=reason, source="ui"
    )
    try:
        if choice.target is None:
            result = call()
        elif isinstance(choice.target, list) and action.subject != "job":
            result = apply_to_each(action, call, choice.target, {PgbrokerError: RefusalKind.WRONG_STATE})
        else:
            result = call(choice.target)
    except NotPermitted as error:
        raise PermissionDenied(str(error)) from error
    except PgbrokerError as error:
        if CONFIRMED in request.POST:
            form.add_error(None, str(error))
            return _ask(screen, request, action, choice, form)
        screen.message_user(request, str(error), messages.ERROR)
    else:
        show_result(screen, request, action, choice.phrase, result)
    return HttpResponseRedirect(choice.back_url)


def _ask(screen: Any, request: HttpRequest, action: Action, choice: Choice, form: Any) -> HttpResponse:
    request.current_app = screen.admin_site.name
    whole = _(action.title) % {"target": choice.short}
    context = {
        **screen.admin_site.each_context(request),
        "opts": screen.model._meta,
        "media": screen.media,
        "title": _(action.title) % {"target": choice.phrase},
        "prompt": _(action.prompt) % {"target": choice.short or choice.phrase},
        "action": action,
        "consequence": _(action.consequence),
        "explains_retry": action in (RETRY_JOB, REDRIVE_JOB) and not action.offered_on,
        "token_input": token_input(request),
        "choice": choice,
        "form": form,
        "confirmed": CONFIRMED,
        "answer": whole if choice.short and len(whole) <= _MAX_BUTTON_LENGTH else _(action.label),
    }
    return TemplateResponse(request, TEMPLATE, context)
