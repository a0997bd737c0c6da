"""The admin pages and tenants that a user can access. Row-level security filters every query by those tenants."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import wraps
from typing import Any
from urllib.parse import urlencode

from django.contrib import messages
from django.contrib.admin import AdminSite
from django.core.exceptions import PermissionDenied
from django.db import connections
from django.db.models import Model, QuerySet
from django.http import HttpRequest, HttpResponseRedirect
from django.template.response import SimpleTemplateResponse
from django.urls import reverse
from django.utils.html import format_html
from django.utils.translation import gettext as _

from django_pgbroker import models
from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.operations.actions.permissions import require_row_security, scope_of_user
from django_pgbroker.tenancy import NO_TENANT, Scope, Scoped, choose_tenant, current_tenant, is_limited

#: All other pages show counts or settings that the tenants share.
_TENANT_MODELS = (
    models.ArchivedJob,
    models.AuditEntry,
    models.ErrorGroup,
    models.Execution,
    models.Job,
    models.RunGroup,
    models.Schedule,
    models.ScheduleRun,
    models.Signal,
    models.Tenant,
)


def is_shared(model: type[Model]) -> bool:
    return not issubclass(model, _TENANT_MODELS)


def uses_job_tables() -> bool:
    return not get_settings().inline and connections[current_database()].vendor == "postgresql"


def can_access(request: HttpRequest, model: type[Model]) -> bool:
    if not uses_job_tables():
        return False
    scope = scope_of_user(request.user)
    return scope.is_all or (bool(scope.names) and not is_shared(model))


def can_view_executions(request: HttpRequest) -> bool:
    return request.user.has_perm("django_pgbroker.view_execution")


def redirect_without_tables(site: AdminSite, request: HttpRequest) -> HttpResponseRedirect | None:
    """With ``INLINE`` or without PostgreSQL, send staff to the admin index and tell them why."""
    if uses_job_tables() or not site.has_permission(request):
        return None
    if get_settings().inline:
        message = _("PGBROKER['INLINE'] stores no jobs. To use the job pages, turn it off and use PostgreSQL.")
    else:
        message = _("The job pages need PostgreSQL. Set PGBROKER['DATABASE'] to a PostgreSQL database.")
    messages.warning(request, message, fail_silently=True)
    return HttpResponseRedirect(reverse("admin:index", current_app=site.name))


def find_indexed_tenant(using: str) -> int | None:
    """Return the ID of the tenant that the request is limited to, if there is one and the indexes by tenant have it.

    No index serves a policy, so a query must also filter on this ID to avoid reading other tenants' rows.
    """
    if not (is_limited() and (name := current_tenant())):
        return None
    tenant_id: int | None = (
        models.Tenant.objects.using(using).filter(name=name, pk__gt=1).values_list("pk", flat=True).first()
    )
    return tenant_id


def in_user_tenants[R](site: AdminSite, view: Callable[..., R]) -> Callable[..., R]:
    @wraps(view)
    def wrapper(request: HttpRequest, *args: Any, **kwargs: Any) -> R:
        # The view itself redirects users without admin access to the login page.
        if not site.has_permission(request):
            return view(request, *args, **kwargs)
        if not get_settings().tenancy:
            scope = Scope(default=choose_tenant(None))  # Staff see all tenants, even if the request has one.
        elif (scope := scope_of_user(request.user)) == NO_TENANT:
            raise PermissionDenied
        with Scoped(scope):
            require_row_security(current_database())
            response = view(request, *args, **kwargs)
        if isinstance(response, SimpleTemplateResponse):
            vars(response)["render"] = _scoped(response.render, scope)
        return response

    return wrapper


def _scoped[R](render: Callable[[], R], scope: Scope) -> Callable[[], R]:
    def wrapper() -> R:
        with Scoped(scope):
            return render()

    return wrapper


@dataclass(frozen=True)
class Viewer:
    site: AdminSite
    request: HttpRequest

    def can_view(self, model: type[Model]) -> bool:
        return self.site.is_registered(model) and self.site.get_model_admin(model).has_view_permission(self.request)

    def rows(self, model: type[Model]) -> QuerySet[Any, Any]:
        """Return the rows that the model's list would show to this user."""
        if not self.can_view(model):
            return model._default_manager.none()
        return self.site.get_model_admin(model).get_queryset(self.request).prefetch_related(None)

    def url(self, model: type[Model], pk: object = None, **filters: object) -> str:
        """Return the URL of an object or a filtered list, or an empty string if the user can't open it."""
        if not self.can_view(model):
            return ""
        page, args = ("changelist", []) if pk is None else ("change", [pk])
        url = reverse(f"admin:django_pgbroker_{model._meta.model_name}_{page}", args=args, current_app=self.site.name)
        query = urlencode({name: value for name, value in filters.items() if value is not None})
        return f"{url}?{query}" if query else url

    def link(self, text: object, model: type[Model], pk: object = None, **filters: object) -> str:
        url = self.url(model, pk, **filters)
        return format_html('<a href="{}">{}</a>', url, text) if url else str(text)
