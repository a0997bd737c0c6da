"""The button and the page that reveal a job's sensitive arguments. Like all buttons, it is POST-only and uncached."""

from typing import Any

from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.translation import gettext as _
from django.views.decorators.debug import sensitive_variables

from django_pgbroker.admin.acting import ActingScreen
from django_pgbroker.admin.action_form import ReasonForm
from django_pgbroker.admin.argument_pages import draw_page
from django_pgbroker.admin.confirmation import CONFIRMED
from django_pgbroker.admin.post_button import make_button
from django_pgbroker.domain.actions import REVEAL_JOB
from django_pgbroker.domain.errors import NotPermitted, PgbrokerError
from django_pgbroker.domain.payload import FILE_KEY
from django_pgbroker.domain.sensitive import list_sensitive
from django_pgbroker.operations.job_detail import find_payload
from django_pgbroker.operations.reveal import reveal_job
from django_pgbroker.presenters.text import pretty_json
from django_pgbroker.runtime.encryption import find_sensitive


def with_reveal[S: type[ActingScreen]](screen: S) -> S:
    setattr(screen, *make_button(REVEAL_JOB, _reveal, is_offered=_is_offered, is_for_one=True))
    return screen


def _is_offered(screen: ActingScreen, request: HttpRequest, job: Any) -> bool:
    if job is None or not isinstance(stored := getattr(find_payload(job), "arguments", None), dict):
        return False
    declared = find_sensitive(job.job_type.name)
    has_secrets = list_sensitive(stored, declared) or (declared and FILE_KEY in stored)
    return bool(has_secrets) and screen.is_permitted(request, REVEAL_JOB, job)


@sensitive_variables()
def _reveal(screen: ActingScreen, request: HttpRequest, pk: int) -> HttpResponse:
    screen.require(request, REVEAL_JOB)
    if (job := screen.get_object(request, str(pk))) is None:
        return HttpResponseRedirect(screen.page_url(pk))
    screen.require(request, REVEAL_JOB, job)
    form = ReasonForm(request.POST if CONFIRMED in request.POST else None, action=REVEAL_JOB)
    context = {"form": form, "submit": _("Reveal"), "back_url": screen.page_url(pk)}
    if form.is_valid():
        try:
            values = reveal_job(pk, actor=request.user, source="ui", reason=form.cleaned_data["reason"])
        except NotPermitted as error:
            raise PermissionDenied(str(error)) from error
        except PgbrokerError as error:
            form.add_error(None, str(error))
        else:
            context |= {"form": None, "revealed": pretty_json(values)}
    title = _("Sensitive arguments of %(target)s") % {"target": screen.phrase_of(job)}
    return draw_page(screen, request, title, context, "django_pgbroker/admin/reveal.html")
