"""Perform an action once, however often its form is posted."""

import json
from collections.abc import Callable
from secrets import token_urlsafe
from typing import Any

from django.contrib import messages
from django.contrib.admin import AdminSite, ModelAdmin
from django.http import HttpRequest, HttpResponseRedirect
from django.utils.html import format_html
from django.utils.translation import gettext as _

from django_pgbroker.admin.display import link
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.models import Job, RunGroup
from django_pgbroker.operations.databases import limiting_lock_waits
from django_pgbroker.operations.submissions import Submission
from django_pgbroker.presenters.text import job_label, run_group_label

TOKEN = "_submission"  # noqa: S105 (the name of a form field)

_REQUEST_ATTRIBUTE = "_pgbroker_submission"


def token_input(request: HttpRequest | None = None) -> str:
    """Return the hidden input that identifies a form.

    Pass the request that opens a form page to keep its button's token. The browser's Back button repeats that request.
    """
    token = (request and request.POST.get(TOKEN)) or token_urlsafe(16)
    return format_html('<input type="hidden" name="{}" value="{}">', TOKEN, token)


def submit_once[R](
    admin: "ModelAdmin[Any]", request: HttpRequest, view: Callable[[], R], back_url: str
) -> R | HttpResponseRedirect:
    """Call ``view``, unless this user has already posted the same token and values successfully."""
    limited_view = limiting_lock_waits()(view)
    if not request.POST.get(TOKEN):
        return limited_view()
    values = sorted(item for item in request.POST.lists() if item[0] != "csrfmiddlewaretoken")
    submission = Submission(json.dumps([str(request.user.pk), request.get_full_path(), values]))
    setattr(request, _REQUEST_ATTRIBUTE, submission)
    try:
        with submission.reserved():
            if not submission.is_repeat:
                return limited_view()
        admin.message_user(request, _describe_repeat(admin.admin_site, submission), messages.INFO)
    except PgbrokerError as error:
        admin.message_user(request, str(error), messages.ERROR)
    return HttpResponseRedirect(back_url)


def record_result(request: HttpRequest, result: object) -> None:
    """Mark the posted form as submitted. ``result`` is the return value of the action's function."""
    if submission := getattr(request, _REQUEST_ATTRIBUTE, None):
        submission.record(result)


def _describe_repeat(site: AdminSite, submission: Submission) -> str:
    if (pk := submission.job_id or submission.run_group_id) is None:
        return _("This form was already submitted, so the action was not repeated.")
    model, label = (Job, job_label) if submission.job_id else (RunGroup, run_group_label)
    text = _("This form was already submitted, so the action was not repeated. See {created}.")
    return format_html(text, created=link(site, model, pk, label(pk)))
