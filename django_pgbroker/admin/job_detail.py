"""The detail page of a live or archived job, and the buttons that aren't plain actions."""

from typing import Any, override

from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.db.models import Model, Value
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.response import TemplateResponse
from django.utils.translation import gettext as _
from django.utils.translation import gettext_lazy

from django_pgbroker.admin.access import Viewer, can_view_executions
from django_pgbroker.admin.actions.base import ActionAdmin
from django_pgbroker.admin.actions.buttons import PostHandler, add_button
from django_pgbroker.admin.display import is_id
from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import CLONE_JOB, EDIT_JOB, ENQUEUE_JOB, REVEAL_JOB
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.domain.payload import FILE_KEY
from django_pgbroker.domain.validation import remove_result_key
from django_pgbroker.models import ArchivedJob, DeadLetter, Job
from django_pgbroker.presenters.values import Section
from django_pgbroker.runtime.encryption import redact_arguments

_JOB = "_pgbroker_job"

_RUNNING_REFRESH_SECONDS = 2
_WAITING_REFRESH_SECONDS = 5


def show_stack(model_admin: ActionAdmin, request: HttpRequest, pk: int) -> HttpResponse:
    """Request the stack without waiting for it, because ``ATOMIC_REQUESTS`` only sends the request after this view."""
    from django_pgbroker.operations.queries.job_logs import request_stack

    if not (model_admin.has_view_permission(request) and can_view_executions(request)):
        raise PermissionDenied
    if (job := model_admin.get_object(request, str(pk))) is not None:
        try:
            request_stack(job)
        except PgbrokerError as error:
            model_admin.message_user(request, str(error), messages.ERROR)
        else:
            notice = _(
                "The stack was requested and appears below within seconds. If it doesn't, the handler has not started "
                "yet, or its worker is frozen."
            )
            model_admin.message_user(request, notice, messages.INFO)
    return HttpResponseRedirect(model_admin.page_url(pk))


def _is_stack_offered(_model_admin: ActionAdmin, request: HttpRequest, job: Any) -> bool:
    from django_pgbroker.operations.queries.job_logs import can_show_stack

    return job is not None and can_view_executions(request) and can_show_stack(job)


def with_stack_button[S: type[ActionAdmin]](model_admin: S) -> S:
    """Add the button. It changes no job, so it is not an action and is not audited."""

    view: Any = show_stack
    handler = PostHandler(
        view,
        pattern="<int:pk>/stack/",
        label=gettext_lazy("Show stack"),
        change_form=True,
        change_list=False,
        is_offered=_is_stack_offered,
        tone="",
        is_for_all=False,
    )
    setattr(model_admin, show_stack.__name__, handler)
    return model_admin


def with_enqueue[S: type[ActionAdmin]](model_admin: S) -> S:
    add_button(model_admin, ENQUEUE_JOB, _call_view, label=gettext_lazy("Enqueue a job"))
    return model_admin


def with_argument_buttons[S: type[ActionAdmin]](model_admin: S) -> S:
    """Add the buttons that edit a job's arguments, clone it and reveal its hidden arguments."""
    for action, is_offered in ((EDIT_JOB, None), (CLONE_JOB, None), (REVEAL_JOB, _is_reveal_offered)):
        add_button(model_admin, action, _call_view, is_for_one=True, is_offered=is_offered)
    return model_admin


def _is_reveal_offered(model_admin: ActionAdmin, request: HttpRequest, job: Any) -> bool:
    from django_pgbroker.operations.queries.job_detail import find_payload

    if job is None or not isinstance(stored := getattr(find_payload(job), "arguments", None), dict):
        return False
    has_secrets = FILE_KEY in stored or redact_arguments(stored, job.job_type.name) != stored
    return has_secrets and model_admin.is_permitted(request, REVEAL_JOB, job)


def _call_view(model_admin: ActionAdmin, request: HttpRequest, action: Action, *args: int) -> HttpResponse:
    from django_pgbroker.admin.job_views import VIEWS

    return VIEWS[action.name](model_admin, request, *args)


class JobDetailAdmin(ActionAdmin):
    change_form_template = "django_pgbroker/admin/job_page.html"

    @override
    def sections(self, request: HttpRequest, obj: Any) -> list[Section]:
        from django_pgbroker.admin.job_sections import list_sections

        return list_sections(self.admin_site, request, obj)

    @override
    def render_change_form(
        self, request: HttpRequest, context: dict[str, Any], *args: Any, **kwargs: Any
    ) -> HttpResponse:
        from django_pgbroker.operations.queries.job_logs import is_running

        job = context["original"]
        if isinstance(job, Job):
            context["refresh_seconds"] = _RUNNING_REFRESH_SECONDS if is_running(job) else _WAITING_REFRESH_SECONDS
        response = super().render_change_form(request, context, *args, **kwargs)
        # The whole page would consume the messages that are meant for another tab.
        if "X-Pgbroker-Refresh" in request.headers and isinstance(response, TemplateResponse):
            response.template_name = "django_pgbroker/admin/job_content.html"
        return response

    @override
    def change_view(
        self, request: HttpRequest, object_id: str, form_url: str = "", extra_context: dict[str, Any] | None = None
    ) -> HttpResponse:
        """Redirect to the job's current page if it has been archived or redriven."""
        if is_id(job_id := remove_result_key(object_id)) and self.has_view_permission(request):
            # Django's view gets this row, because the job can move again before it looks.
            vars(request)[_JOB] = job = self.get_object(request, job_id) if job_id == object_id else None
            if job is None and (url := self.find_page_url(request, int(job_id))):
                return HttpResponseRedirect(url)
        return super().change_view(request, object_id, form_url, extra_context)

    @override
    def get_object(self, request: HttpRequest, object_id: str, from_field: str | None = None) -> Any:
        return vars(request).pop(_JOB, None) or super().get_object(request, object_id, from_field)

    @override
    def find_page_url(self, request: HttpRequest, pk: int) -> str | None:
        """Look in all tables with one query, so that a job that is moving between them is found."""
        viewer = Viewer(self.admin_site, request)
        models: list[type[Model]] = list(dict.fromkeys([self.model, Job, ArchivedJob, DeadLetter]))
        first, *others = (
            viewer.rows(model).filter(pk=pk).order_by().values_list(Value(number))
            for number, model in enumerate(models)
        )
        found = [number for (number,) in first.union(*others, all=True)]
        return viewer.url(models[min(found)], pk) if found else None
