"""Run each admin view in the selected database, or on the read replica, and keep that selection in the URL.

The URL gives each browser tab its own database. A model's pages are under ``queue/@jobs/``, where relative links and
forms keep the database. The dashboard's path belongs to the admin site, so it uses ``?database=jobs``. Django, themes
and subclasses create absolute URLs with ``reverse()``, which has no hook, so the database is added to those in the
response.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial, wraps
from typing import Any
from urllib.parse import urlencode

from django.apps import apps
from django.contrib.admin import AdminSite
from django.contrib.messages import get_messages
from django.db import OperationalError
from django.db.models import Model
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.template.response import SimpleTemplateResponse, TemplateResponse
from django.urls import URLPattern, URLResolver, include, path, reverse
from django.urls.resolvers import RoutePattern
from django.utils.translation import gettext as _

from django_pgbroker import telemetry
from django_pgbroker.admin.access import redirect_without_tables
from django_pgbroker.admin.display import is_id
from django_pgbroker.admin.navigation import NAVIGATION_MEDIA, theme_media
from django_pgbroker.conf import current_database, get_settings, selected_database
from django_pgbroker.domain.job_search import Term
from django_pgbroker.models import ArchivedJob, AuditEntry, Execution, Job, RunGroup
from django_pgbroker.models.managers import replica_alias
from django_pgbroker.operations.actions.permissions import require_row_security, scope_of_user
from django_pgbroker.tenancy import Scoped

PARAMETER = "database"
URL_ARGUMENT = "pgbroker_database"

#: An ID of these models identifies the database.
UNIQUE_ID_MODELS = (ArchivedJob, Job, RunGroup)

#: Stored text never matches, because its quotes are escaped.
_URL_ATTRIBUTE = re.compile(r'( (?:href|action|formaction)=")(/[^"]*)')

#: The filters that are kept when switching databases. Others can contain IDs, which differ between databases.
_PORTABLE_FILTERS = ("q", "state", "since")


def under_database(url: URLPattern) -> URLPattern | URLResolver:
    """Return a copy of a pattern that starts with the database."""
    prefix = f"@<str:{URL_ARGUMENT}>/"
    if isinstance(url.pattern, RoutePattern):
        return path(f"{prefix}{url.pattern}", url.callback, url.default_args or {}, url.name or "")
    return path(prefix, include([url]))


def database_url(site: AdminSite, model: type[Model] | None, alias: str, **query: str) -> str:
    """Return the URL of a model's list in a database, or of the dashboard if ``model`` is ``None``."""
    if model is None:
        return f"{_dashboard_url(site)}?{urlencode({PARAMETER: alias, **query})}"
    return f"{_list_url(site, model)}@{alias}/?{urlencode(query)}".removesuffix("?")


def keep_database(site: AdminSite, alias: str, response: HttpResponse) -> None:
    """Add the database to the links, forms and redirect that lead to our pages and don't have one yet."""
    dashboard = _dashboard_url(site)
    lists = {
        _list_url(site, model): model
        for model in filter(site.is_registered, apps.get_models())
        if getattr(site.get_model_admin(model), "has_database_urls", False)
    }

    def add_database(url: str, ampersand: str) -> str:
        page, _, query = url.partition("?")
        if page == dashboard and f"{PARAMETER}=" not in query:
            return database_url(site, None, alias) + (query and ampersand + query)
        if start := next(filter(page.startswith, lists), None):
            rest = url.removeprefix(start)
            if not (rest.startswith("@") or _identifies_database(lists[start], rest.partition("/")[0], alias)):
                return f"{start}@{alias}/{rest}"
        return url

    if response.has_header("Location"):
        response["Location"] = add_database(response["Location"], "&")
    elif response.get("Content-Type", "").startswith("text/html"):
        html = response.content.decode(response.charset)
        response.content = _URL_ATTRIBUTE.sub(lambda match: match[1] + add_database(match[2], "&amp;"), html)


def _identifies_database(model: type[Model], object_id: str, alias: str) -> bool:
    return (
        issubclass(model, UNIQUE_ID_MODELS)
        and is_id(object_id)
        and get_settings().database_of_id(int(object_id)) == alias
    )


def _dashboard_url(site: AdminSite) -> str:
    return f"{reverse('admin:index', current_app=site.name)}django_pgbroker/"


def _list_url(site: AdminSite, model: type[Model]) -> str:
    return reverse(f"admin:{model._meta.app_label}_{model._meta.model_name}_changelist", current_app=site.name)


def in_selected_database(site: AdminSite, model: type[Model] | None, view: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a view of ``model``, or the dashboard if it is ``None``."""

    @wraps(view)
    def wrapper(request: HttpRequest, *args: Any, **kwargs: Any) -> Any:
        if redirect := redirect_without_tables(site, request):
            return redirect
        settings, given = get_settings(), kwargs.pop(URL_ARGUMENT, None)
        # The view itself redirects users without admin access to the login page.
        if not (given or settings.has_several_databases) or not site.has_permission(request):
            return view(request, *args, **kwargs)
        alias = (given if model else request.GET.get(PARAMETER)) or current_database()
        if alias not in settings.databases:
            raise Http404(_("This database is not in PGBROKER['DATABASE'] or PGBROKER['QUEUE_DATABASES']."))
        object_id = str(kwargs.get("object_id") or kwargs.get("pk"))
        try:
            if model and issubclass(model, UNIQUE_ID_MODELS) and is_id(object_id):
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


def read_from_replica[R](view: Callable[..., R]) -> Callable[..., R]:
    """Point the models at the replica during a GET request, and repeat it on the primary if the replica fails."""

    @wraps(view)
    def wrapper(request: HttpRequest, *args: Any, **kwargs: Any) -> R:
        alias = get_settings().replica_of(current_database())
        # A message means that the user just changed something, which the replica may not have yet.
        if alias and request.method == "GET" and not get_messages(request):
            token = replica_alias.set(alias)
            try:
                require_row_security(alias)
                return view(request, *args, **kwargs)
            except OperationalError as error:
                telemetry.warning(
                    "admin.replica_failed", f"Reading from the primary because the replica {alias!r} failed: {error}"
                )
            finally:
                replica_alias.reset(token)
        return view(request, *args, **kwargs)

    return wrapper
