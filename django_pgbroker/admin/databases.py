"""Run each admin view in one of the databases that store jobs."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial, wraps
from typing import Any

from django.contrib.admin import AdminSite
from django.db import OperationalError
from django.db.models import Model
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.response import SimpleTemplateResponse, TemplateResponse
from django.utils.translation import gettext as _

from django_pgbroker import telemetry
from django_pgbroker.admin.database_urls import PARAMETER, UNIQUE_ID_MODELS, URL_ARGUMENT, database_url, keep_database
from django_pgbroker.admin.display import is_key
from django_pgbroker.admin.navigation import NAVIGATION_MEDIA
from django_pgbroker.admin.themes import theme_media
from django_pgbroker.conf import current_database, get_settings, selected_database
from django_pgbroker.domain.job_search import Term
from django_pgbroker.models import ArchivedJob, AuditEntry, Execution, Job, RunGroup
from django_pgbroker.operations.staff_tenants import scope_of_user
from django_pgbroker.tenancy import Scoped

#: The switch drops other filters, because they can contain IDs that mean something else in another database.
_PORTABLE_FILTERS = ("q", "state", "since")


def in_selected_database(site: AdminSite, model: type[Model] | None, view: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a view of ``model``, or the dashboard if it is ``None``."""

    @wraps(view)
    def wrapper(request: HttpRequest, *args: Any, **kwargs: Any) -> Any:
        settings, given = get_settings(), kwargs.pop(URL_ARGUMENT, None)
        # The view itself redirects other users to the login page.
        if not (given or settings.has_several_databases) or not site.has_permission(request):
            return view(request, *args, **kwargs)
        alias = (given if model else request.GET.get(PARAMETER)) or current_database()
        if alias not in settings.databases:
            raise Http404(_("This database is not in PGBROKER['DATABASE'] or PGBROKER['QUEUE_DATABASES']."))
        object_id = str(kwargs.get("object_id") or kwargs.get("pk"))
        try:
            if model and issubclass(model, UNIQUE_ID_MODELS) and is_key(object_id):
                # A database can have jobs from before it was mapped, whose IDs aren't in its range.
                with Scoped(scope_of_user(request.user)):
                    if not (given and _exists(model, int(object_id), given)):
                        alias = settings.database_of_id(int(object_id))
            with _selecting(alias):
                response = view(request, *args, **kwargs)
        except OperationalError as error:
            if request.method != "GET":
                raise
            telemetry.warning("admin.database_failed", f"Could not query the database {alias!r}: {error}")
            response = _unavailable(site, request)
        if isinstance(response, SimpleTemplateResponse):
            switch = {"pgbroker_database": alias, "pgbroker_databases": _switch_urls(site, model, request)}
            response.context_data = {**(response.context_data or {}), **switch}
            vars(response)["render"] = _selecting(alias)(response.render)
            response.add_post_render_callback(partial(keep_database, site, alias))
        elif isinstance(response, HttpResponse):
            keep_database(site, alias, response)
        return response

    return wrapper


def follow_searched_id(site: AdminSite, model: type[Model], request: HttpRequest) -> HttpResponse | None:
    """Redirect a search for a job or run group of another database. Any other number could be an argument or a name."""
    if not issubclass(model, (*UNIQUE_ID_MODELS, AuditEntry, Execution)) or not (pk := _searched_id(request)):
        return None
    if request.method == "GET" and (alias := get_settings().database_of_id(pk)) != current_database():
        with suppress(OperationalError):
            if _exists(model, pk, alias):
                return HttpResponseRedirect(database_url(site, model, alias, q=request.GET["q"]))
    return None


def _exists(model: type[Model], pk: int, alias: str) -> bool:
    tables: list[type[Model]] = [RunGroup] if issubclass(model, RunGroup) else [Job, ArchivedJob]
    return any(table._default_manager.using(alias).filter(pk=pk).exists() for table in tables)


@contextmanager
def _selecting(alias: str) -> Iterator[None]:
    token = selected_database.set(alias)
    try:
        yield
    finally:
        selected_database.reset(token)


def _searched_id(request: HttpRequest) -> int | None:
    text = request.GET.get("q", "").strip()
    return Term(text, text).job_id


def _switch_urls(site: AdminSite, model: type[Model] | None, request: HttpRequest) -> list[tuple[str, str]]:
    # A search by ID would lead straight back.
    names = () if _searched_id(request) else _PORTABLE_FILTERS
    query = {name: request.GET[name] for name in names if name in request.GET}
    return [(alias, database_url(site, model, alias, **query)) for alias in get_settings().databases]


def _unavailable(site: AdminSite, request: HttpRequest) -> TemplateResponse:
    request.current_app = site.name
    context = {
        **site.each_context(request),
        "title": _("Database unavailable"),
        "media": theme_media() + NAVIGATION_MEDIA,
        # The dashboard's refresh discards this page, so it must not consume messages.
        **({"messages": ()} if "X-Pgbroker-Refresh" in request.headers else {}),
    }
    return TemplateResponse(request, "django_pgbroker/admin/unavailable.html", context, status=503)
