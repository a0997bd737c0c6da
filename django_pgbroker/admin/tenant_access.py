"""Run admin views for the tenants of their user. Row-level security then filters every query."""

from collections.abc import Callable
from functools import wraps
from typing import Any

from django.contrib.admin import AdminSite
from django.core.exceptions import PermissionDenied
from django.db.models import Model
from django.http import HttpRequest
from django.template.response import SimpleTemplateResponse

from django_pgbroker import models
from django_pgbroker.conf import current_database, get_settings
from django_pgbroker.operations.staff_tenants import require_row_security, scope_of_user
from django_pgbroker.tenancy import NO_TENANT, Scope, Scoped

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
)


def is_shared(model: type[Model]) -> bool:
    return not issubclass(model, _TENANT_MODELS)


def can_access(request: HttpRequest, model: type[Model]) -> bool:
    scope = scope_of_user(request.user)
    return scope.is_all or (bool(scope.names) and not is_shared(model))


def in_user_tenants[R](site: AdminSite, view: Callable[..., R]) -> Callable[..., R]:
    @wraps(view)
    def wrapper(request: HttpRequest, *args: Any, **kwargs: Any) -> R:
        # The view itself redirects other users to the login page.
        if not get_settings().tenancy or not site.has_permission(request):
            return view(request, *args, **kwargs)
        scope = scope_of_user(request.user)
        if scope == NO_TENANT:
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
