"""The views that enqueue, clone and edit a job and reveal its hidden arguments."""

import json
from collections.abc import Callable, Mapping
from functools import partial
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
from django.views.decorators.debug import sensitive_variables

from django_pgbroker.admin.actions.base import ActionAdmin
from django_pgbroker.admin.actions.buttons import record_result, token_input
from django_pgbroker.admin.actions.confirmation import CONFIRMED, show_result
from django_pgbroker.admin.actions.forms import ReasonForm
from django_pgbroker.admin.display import link, shorten
from django_pgbroker.admin.job_forms import ArgumentsForm, CloneForm, EnqueueForm
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import CLONE_JOB, EDIT_JOB, ENQUEUE_JOB, REVEAL_JOB
from django_pgbroker.domain.errors import JobNotFound, NotPermitted, PgbrokerError, UnknownJobType
from django_pgbroker.domain.names import CELERY_INTERNAL_TASKS
from django_pgbroker.domain.sensitive import redact_stored
from django_pgbroker.models import Job, JobStep
from django_pgbroker.operations.actions.jobs import clone_job, edit_unchanged_job
from django_pgbroker.operations.actions.reveal import reveal_job
from django_pgbroker.operations.enqueue.argument_fields import (
    MAX_FORM_BYTES,
    ArgumentField,
    list_fields,
    read_arguments,
)
from django_pgbroker.operations.enqueue.manual import can_enqueue_manually, enqueue_manually
from django_pgbroker.operations.enqueue.task_fields import TaskFields
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.presenters.text import job_label, pretty_json
from django_pgbroker.registry import JobType, registry
from django_pgbroker.runtime.hidden_arguments import find_secrets_in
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
        names = [each.name for each in registry.all() if can_enqueue_manually(each)]
        field.choices = [(name, name) for name in names if name not in CELERY_INTERNAL_TASKS]


def _enqueue(model_admin: ActionAdmin, request: HttpRequest) -> HttpResponse:
    model_admin.require(request, ENQUEUE_JOB)
    type_form = JobTypeForm(request.POST or None)
    if "job_type" not in request.POST or not type_form.is_valid():
        form = type_form if "job_type" in request.POST else JobTypeForm()
        # This button only leads to the form for the arguments, so it must not count as a confirmation.
        context = {"form": form, "submit": _("Continue"), "back_url": model_admin.list_url(), "confirmed": ""}
        return render_page(model_admin, request, _("Enqueue a job"), context)
    return _enqueue_type(model_admin, request, registry.get(type_form.cleaned_data["job_type"]))


def _enqueue_type(model_admin: ActionAdmin, request: HttpRequest, job_type: JobType) -> HttpResponse:
    task = TaskFields(job_type, [], {}) if job_type.is_celery_task else None
    fields = task.fields if task else list_fields(job_type)
    context = {"submit": _("Enqueue"), "hidden": [("job_type", job_type.name)], "back_url": model_admin.list_url()}
    title = _("Enqueue %(job_type)s") % {"job_type": job_type.name}
    if CONFIRMED not in request.POST:
        form = EnqueueForm(argument_fields=fields, action=ENQUEUE_JOB)
        return render_page(model_admin, request, title, {**context, "form": form})
    form = EnqueueForm(request.POST, argument_fields=fields, action=ENQUEUE_JOB)

    def perform() -> JobHandle:
        arguments, defaults = task.write_new(form.texts()) if task else (form.arguments(), {})
        options = defaults | form.values()
        return enqueue_manually(
            job_type.name, arguments, actor=request.user, source="ui", reason=_reason(form), **options
        )

    if (handle := _try_submit(form, perform)) is None:
        return render_page(model_admin, request, title, {**context, "form": form})
    duplicate = _("{job} already exists, so no new job was created.")
    _report_new_job(model_admin, request, handle, duplicate if handle.is_duplicate else _("{job} was enqueued."))
    return HttpResponseRedirect(model_admin.list_url())


def _clone(model_admin: ActionAdmin, request: HttpRequest, pk: int) -> HttpResponse:
    def perform(form: ArgumentsForm, arguments: dict[str, Any] | None, _stored: dict[str, Any]) -> None:
        handle = clone_job(
            pk, arguments=arguments, actor=request.user, source="ui", reason=_reason(form), **form.values()
        )
        _report_new_job(
            model_admin, request, handle, _("{job} was enqueued as a clone of job {original}."), original=pk
        )

    return _arguments_view(model_admin, request, pk, CLONE_JOB, CloneForm, perform)


def _edit(model_admin: ActionAdmin, request: HttpRequest, pk: int) -> HttpResponse:
    def perform(form: ArgumentsForm, arguments: dict[str, Any] | None, stored: dict[str, Any]) -> None:
        assert arguments is not None
        report = edit_unchanged_job(pk, arguments, stored, actor=request.user, source="ui", reason=_reason(form))
        show_result(model_admin, request, EDIT_JOB, job_label(pk), report)

    return _arguments_view(model_admin, request, pk, EDIT_JOB, ArgumentsForm, perform)


def _arguments_view(  # noqa: PLR0917
    model_admin: ActionAdmin,
    request: HttpRequest,
    pk: int,
    action: Action,
    form_class: type[ArgumentsForm],
    perform: Callable[[ArgumentsForm, dict[str, Any] | None, dict[str, Any]], None],
) -> HttpResponse:
    def leave(error: str = "") -> HttpResponse:
        if error:
            model_admin.message_user(request, error, messages.ERROR)
        return HttpResponseRedirect(model_admin.find_page_url(request, pk) or model_admin.list_url())

    if (job := model_admin.find_permitted(request, action, pk)) is None:
        return model_admin.report_missing(request, pk)
    try:
        job_type: JobType = registry.get(job.job_type.name)
    except UnknownJobType as error:
        return leave(str(error))
    if not can_enqueue_manually(job_type):
        notice = _("Jobs of the internal job type %(job_type)s cannot be edited or cloned.")
        return leave(notice % {"job_type": job_type.name})
    stored, version = _stored_arguments(job)
    fields, read = _describe_arguments(job_type, _load_for_form(model_admin, request, job, job_type, stored, version))
    if action is EDIT_JOB and read is None:
        return leave(_("Only a task whose message is uncompressed JSON can be edited. Nothing was changed."))
    heading = _("Edit the arguments of %(target)s") if action is EDIT_JOB else _("Clone %(target)s")
    title = heading % {"target": model_admin.describe_row(job)}
    context: dict[str, Any] = {
        "submit": _("Save") if action is EDIT_JOB else _(action.label),
        "back_url": model_admin.page_url(pk),
    }
    stored_hash = hash_stored_value(stored)
    if action is EDIT_JOB:
        context["hidden"] = [(STORED, stored_hash)]
    is_outdated = action is EDIT_JOB and request.POST.get(STORED, stored_hash) != stored_hash
    if is_outdated:
        notice = _(
            "Nothing was changed, because the arguments were edited after you opened the form. It now shows the "
            "current arguments."
        )
        model_admin.message_user(request, notice, messages.ERROR)
    if CONFIRMED not in request.POST or is_outdated:
        if action is EDIT_JOB and not job_type.is_celery_task and JobStep.objects.filter(job_id=pk).exists():
            notice = _("This job has saved steps. If you change its arguments, all of its steps will run again.")
            model_admin.message_user(request, notice, messages.WARNING)
        form = form_class(argument_fields=fields, action=action)
        return render_page(model_admin, request, title, {**context, "form": form})
    form = form_class(request.POST, argument_fields=fields, action=action)

    def submit() -> HttpResponse:
        try:
            perform(form, read(form.texts()) if read else None, stored)
        except JobNotFound:
            return model_admin.report_missing(request, pk)
        return leave()

    return _try_submit(form, submit) or render_page(model_admin, request, title, {**context, "form": form})


def _load_for_form(  # noqa: PLR0917
    model_admin: ActionAdmin,
    request: HttpRequest,
    job: Any,
    job_type: JobType,
    stored: dict[str, Any],
    version: int | None,
) -> dict[str, Any]:
    try:
        text = json.dumps(stored)
        if has_secrets(job_type, text):
            text, version = json.dumps(load_for_editing(job_type, text, version, job.tenant.name)), None
        return load_arguments(job_type, text, version, None, lenient=True)
    except Exception as error:  # An upcaster or a storage failed. An edit can still repair the job.
        if CONFIRMED not in request.POST:
            notice = _("The arguments could not be loaded, so the form shows them as they are stored. %(error)s")
            problem = find_secrets_in(stored, job_type.sensitive).redact(f"{type(error).__name__}: {error}")
            model_admin.message_user(request, notice % {"error": problem}, messages.WARNING)
        return dict(job_type.types.restore(redact_stored(stored, job_type.sensitive), lenient=True))


def _describe_arguments(
    job_type: JobType, arguments: dict[str, Any]
) -> tuple[tuple[ArgumentField, ...], Callable[[Mapping[str, str]], dict[str, Any]] | None]:
    """Return the fields, and the function that reads their texts. It is ``None`` if the arguments can't change."""
    if not job_type.is_celery_task:
        fields = list_fields(job_type, arguments)
        return fields, partial(read_arguments, fields)
    task = TaskFields.of_message(job_type, arguments)
    return (task.fields, task.write_edit) if task else ((), None)


def _try_submit[T](form: ArgumentsForm, perform: Callable[[], T]) -> T | None:
    """Call ``perform`` if the form is valid. Return ``None`` if the form must be shown again with errors."""
    try:
        if form.is_valid():
            return perform()
    except NotPermitted as error:
        raise PermissionDenied(str(error)) from error
    except PgbrokerError as error:
        form.add_operation_error(error)
    form.ask_for_secrets_again()
    return None


def render_page(
    model_admin: ActionAdmin, request: HttpRequest, title: str, context: dict[str, Any], template: str = TEMPLATE
) -> HttpResponse:
    request.current_app = model_admin.admin_site.name
    shared = {**model_admin.admin_site.each_context(request), "opts": model_admin.opts, "media": model_admin.media}
    shared |= {"title": title, "confirmed": CONFIRMED, "token_input": token_input(request)}
    return TemplateResponse(request, template, {**shared, **context})


def _report_new_job(
    model_admin: ActionAdmin, request: HttpRequest, job: JobHandle, message: str, **values: object
) -> None:
    record_result(request, job)
    notice = format_html(message, job=link(model_admin.admin_site, Job, job.id, capfirst(job_label(job.id))), **values)
    model_admin.message_user(request, notice, messages.SUCCESS)


def _reason(form: ArgumentsForm) -> str | None:
    return form.cleaned_data["reason"] or None


def hash_stored_value(arguments: dict[str, Any]) -> str:
    """Return a hash of the arguments. It is keyed, so that a redacted value cannot be guessed from it."""
    return salted_hmac("django_pgbroker.mark_of", json.dumps(arguments, sort_keys=True), algorithm="sha256").hexdigest()


def _stored_arguments(job: Any) -> tuple[dict[str, Any], int | None]:
    try:
        payload = job if hasattr(job, "arguments") else job.payload
    except ObjectDoesNotExist:
        return {}, None
    return dict(payload.arguments), payload.version


@sensitive_variables()
def _reveal(model_admin: ActionAdmin, request: HttpRequest, pk: int) -> HttpResponse:
    if (job := model_admin.find_permitted(request, REVEAL_JOB, pk)) is None:
        return model_admin.report_missing(request, pk)
    form = ReasonForm(request.POST if CONFIRMED in request.POST else None, action=REVEAL_JOB)
    context = {"form": form, "submit": _("Reveal"), "back_url": model_admin.page_url(pk)}
    if form.is_valid():
        try:
            values = reveal_job(pk, actor=request.user, source="ui", reason=form.cleaned_data["reason"])
        except NotPermitted as error:
            raise PermissionDenied(str(error)) from error
        except PgbrokerError as error:
            form.add_error(None, str(error))
        else:
            text = pretty_json(values)
            context |= {"form": None, "revealed": shorten(text, MAX_FORM_BYTES)}
            if len(text) > MAX_FORM_BYTES:
                remark = _("Long values are truncated. Run “manage.py pgbroker_jobs reveal %(id)s” to see them.")
                context["remark"] = remark % {"id": pk}
    title = _("Hidden arguments of %(target)s") % {"target": model_admin.describe_row(job)}
    return render_page(model_admin, request, title, context, "django_pgbroker/admin/reveal.html")


VIEWS: dict[str, Callable[..., HttpResponse]] = {
    ENQUEUE_JOB.name: _enqueue,
    CLONE_JOB.name: _clone,
    EDIT_JOB.name: _edit,
    REVEAL_JOB.name: _reveal,
}
