"""The pages with the arguments of a job: enqueue a new one, clone one, edit one. Buttons of the screens of jobs."""

import json
from collections.abc import Callable
from typing import Any

from django import forms
from django.contrib import messages
from django.core.exceptions import ObjectDoesNotExist, PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.response import TemplateResponse
from django.utils.crypto import salted_hmac
from django.utils.html import format_html
from django.utils.text import capfirst
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.acting import ActingScreen
from django_pgbroker.admin.arguments_form import ArgumentsForm, CloneForm, EnqueueForm
from django_pgbroker.admin.confirmation import CONFIRMED
from django_pgbroker.admin.display import link
from django_pgbroker.admin.outcome import show_result
from django_pgbroker.admin.post_button import make_button
from django_pgbroker.admin.submissions import record_result, token_input
from django_pgbroker.domain.action import Action
from django_pgbroker.domain.actions import CLONE_JOB, EDIT_JOB, ENQUEUE_JOB
from django_pgbroker.domain.errors import NotPermitted, PgbrokerError, UnknownJobType
from django_pgbroker.domain.sensitive import redact_stored
from django_pgbroker.models import Job, JobStep
from django_pgbroker.operations.enqueue_by_hand import enqueue_by_name, is_for_hands
from django_pgbroker.operations.enqueue_form import list_fields
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.job_verbs import clone_job, edit_job
from django_pgbroker.presenters.text import job_label
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.payloads import has_secrets, load_arguments, load_for_editing

TEMPLATE = "django_pgbroker/admin/arguments.html"

#: The hidden field with a hash of the stored value, which detects concurrent edits.
STORED = "stored"


class JobTypeForm(forms.Form):
    """The first step of enqueueing a job."""

    job_type = forms.ChoiceField(label=gettext_lazy("Job type"))

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        field = self.fields["job_type"]
        assert isinstance(field, forms.ChoiceField)
        field.choices = [(each.name, each.name) for each in registry.all() if is_for_hands(each)]


def with_argument_pages[S: type[ActingScreen]](screen: S) -> S:
    """Add the "Edit arguments" and "Clone" buttons to a job admin."""
    for action, answer in ((EDIT_JOB, _edit), (CLONE_JOB, _clone)):
        name, handler = make_button(action, answer, is_offered=_is_offered(action), is_for_one=True)
        setattr(screen, name, handler)
    return screen


def with_enqueue[S: type[ActingScreen]](screen: S) -> S:
    """Add the "Enqueue a job" button to an admin."""
    name, handler = make_button(
        ENQUEUE_JOB,
        _enqueue,
        is_offered=lambda screen, request, _: screen.is_permitted(request, ENQUEUE_JOB),
        is_for_one=False,
        label=gettext_lazy("Enqueue a job"),
    )
    setattr(screen, name, handler)
    return screen


def _is_offered(action: Action) -> Callable[..., bool]:
    return lambda screen, request, job: screen.is_offered_for_one(request, action, job)


def _enqueue(screen: ActingScreen, request: HttpRequest) -> HttpResponse:
    screen.require(request, ENQUEUE_JOB)
    chosen = JobTypeForm(request.POST or None)
    if "job_type" not in request.POST or not chosen.is_valid():
        form = chosen if "job_type" in request.POST else JobTypeForm()
        # This button only leads to the form for the arguments, so it must not count as a confirmation.
        context = {"form": form, "submit": _("Continue"), "back_url": screen.list_url(), "confirmed": ""}
        return draw_page(screen, request, _("Enqueue a job"), context)
    return _enqueue_type(screen, request, registry.get(chosen.cleaned_data["job_type"]))


def _enqueue_type(screen: ActingScreen, request: HttpRequest, job_type: JobType) -> HttpResponse:
    fields = list_fields(job_type)
    context = {"submit": _("Enqueue"), "hidden": [("job_type", job_type.name)], "back_url": screen.list_url()}
    title = _("Enqueue %(job_type)s") % {"job_type": job_type.name}
    if CONFIRMED not in request.POST:
        form = EnqueueForm(fields_of_type=fields, action=ENQUEUE_JOB)
        return draw_page(screen, request, title, {**context, "form": form})
    form = EnqueueForm(request.POST, fields_of_type=fields, action=ENQUEUE_JOB)
    handle = _attempt(
        form,
        lambda arguments: enqueue_by_name(
            job_type.name, arguments, actor=request.user, source="ui", reason=_reason(form), **form.values()
        ),
    )
    if handle is None:
        return draw_page(screen, request, title, {**context, "form": form})
    duplicate = _("{job} already exists, so no new job was created.")
    _tell_new_job(screen, request, handle, duplicate if handle.is_duplicate else _("{job} was enqueued."))
    return HttpResponseRedirect(screen.list_url())


def _clone(screen: ActingScreen, request: HttpRequest, pk: int) -> HttpResponse:
    def carry_out(form: ArgumentsForm, arguments: dict[str, Any]) -> HttpResponse:
        handle = clone_job(
            pk, arguments=arguments, actor=request.user, source="ui", reason=_reason(form), **form.values()
        )
        _tell_new_job(screen, request, handle, _("{job} was enqueued as a clone of job {original}."), original=pk)
        return HttpResponseRedirect(screen.page_url(pk))

    return _answer_about_one(screen, request, pk, CLONE_JOB, CloneForm, carry_out)


def _edit(screen: ActingScreen, request: HttpRequest, pk: int) -> HttpResponse:
    def carry_out(form: ArgumentsForm, arguments: dict[str, Any]) -> HttpResponse:
        report = edit_job(pk, arguments, actor=request.user, source="ui", reason=_reason(form))
        show_result(screen, request, EDIT_JOB, job_label(pk), report)
        return HttpResponseRedirect(screen.page_url(pk))

    return _answer_about_one(screen, request, pk, EDIT_JOB, ArgumentsForm, carry_out)


def _answer_about_one(  # noqa: PLR0917
    screen: ActingScreen,
    request: HttpRequest,
    pk: int,
    action: Action,
    form_class: type[ArgumentsForm],
    carry_out: Callable[[ArgumentsForm, dict[str, Any]], HttpResponse],
) -> HttpResponse:
    screen.require(request, action)
    job = screen.get_object(request, str(pk))
    if job is None:
        return HttpResponseRedirect(screen.page_url(pk))
    screen.require(request, action, job)
    try:
        job_type: JobType = registry.get(job.job_type.name)
    except UnknownJobType as error:
        screen.message_user(request, str(error), messages.ERROR)
        return HttpResponseRedirect(screen.page_url(pk))
    if not is_for_hands(job_type):
        words = _("Jobs of the internal job type %(job_type)s cannot be edited or cloned.") % {
            "job_type": job_type.name
        }
        screen.message_user(request, words, messages.ERROR)
        return HttpResponseRedirect(screen.page_url(pk))
    stored, version = _stored_arguments(job)
    try:
        text = json.dumps(stored)
        if has_secrets(job_type, text):
            text, version = json.dumps(load_for_editing(job_type, text, version, job.tenant.name)), None
        arguments = load_arguments(job_type, text, version, None, lenient=True)
    except Exception as error:  # An upcaster or a storage failed. An edit can still repair the job.
        arguments = job_type.types.restore(redact_stored(stored, job_type.sensitive), lenient=True)
        if CONFIRMED not in request.POST:
            words = _("The arguments could not be loaded, so the form shows them as they are stored. %(error)s")
            screen.message_user(request, words % {"error": f"{type(error).__name__}: {error}"}, messages.WARNING)
    fields = list_fields(job_type, arguments)
    heading = _("Edit the arguments of %(target)s") if action is EDIT_JOB else _("Clone %(target)s")
    title = heading % {"target": screen.phrase_of(job)}
    context: dict[str, Any] = {
        "submit": _("Save") if action is EDIT_JOB else _(action.label),
        "back_url": screen.page_url(pk),
    }
    seen = mark_of(stored)
    if action is EDIT_JOB:
        context["hidden"] = [(STORED, seen)]
    is_outdated = action is EDIT_JOB and request.POST.get(STORED, seen) != seen
    if is_outdated:
        words = _(
            "The arguments were changed while you were editing them. Your changes were not saved. The form "
            "now shows the current arguments."
        )
        screen.message_user(request, words, messages.ERROR)
    if CONFIRMED not in request.POST or is_outdated:
        if action is EDIT_JOB and JobStep.objects.filter(job_id=pk).exists():
            words = _("This job has saved steps. If you change its arguments, all of its steps will run again.")
            screen.message_user(request, words, messages.WARNING)
        form = form_class(fields_of_type=fields, action=action)
        return draw_page(screen, request, title, {**context, "form": form})
    form = form_class(request.POST, fields_of_type=fields, action=action)
    response = _attempt(form, lambda arguments: carry_out(form, arguments))
    return response or draw_page(screen, request, title, {**context, "form": form})


def _attempt[T](form: ArgumentsForm, carry_out: Callable[[dict[str, Any]], T]) -> T | None:
    """Call ``perform`` with the form's arguments. Return ``None`` if the form must be shown again with errors."""
    try:
        if form.is_valid():
            return carry_out(form.arguments())
    except NotPermitted as error:
        raise PermissionDenied(str(error)) from error
    except PgbrokerError as error:
        form.blame(error)
    form.ask_for_secrets_again()
    return None


def draw_page(
    screen: ActingScreen, request: HttpRequest, title: str, context: dict[str, Any], template: str = TEMPLATE
) -> HttpResponse:
    request.current_app = screen.admin_site.name
    shared = {**screen.admin_site.each_context(request), "opts": screen.opts, "media": screen.media}
    shared |= {"title": title, "confirmed": CONFIRMED, "token_input": token_input(request)}
    return TemplateResponse(request, template, {**shared, **context})


def _tell_new_job(screen: ActingScreen, request: HttpRequest, job: JobHandle, message: str, **values: object) -> None:
    record_result(request, job)
    words = format_html(message, job=link(screen.admin_site, Job, job.id, capfirst(job_label(job.id))), **values)
    screen.message_user(request, words, messages.SUCCESS)


def _reason(form: ArgumentsForm) -> str | None:
    return form.cleaned_data["reason"] or None


def mark_of(arguments: dict[str, Any]) -> str:
    """Return a hash of the arguments. It is keyed, so that a redacted value cannot be guessed from it."""
    return salted_hmac("django_pgbroker.mark_of", json.dumps(arguments, sort_keys=True), algorithm="sha256").hexdigest()


def _stored_arguments(job: Any) -> tuple[dict[str, Any], int | None]:
    try:
        payload = job if hasattr(job, "arguments") else job.payload
    except ObjectDoesNotExist:
        return {}, None
    return dict(payload.arguments), payload.version
