"""Keep the selected database in the URL, so that each browser tab has its own.

A model's pages are under ``queue/@jobs/``, where relative links and forms keep the database. The dashboard's path
belongs to the admin site, so it uses ``?database=jobs``. Django, themes and subclasses create absolute URLs with
``reverse()``, which has no hook, so the database is added to those in the response.
"""

import re
from urllib.parse import urlencode

from django.contrib.admin import AdminSite
from django.db.models import Model
from django.http import HttpResponse
from django.urls import URLPattern, URLResolver, include, path, reverse
from django.urls.resolvers import RoutePattern

from django_pgbroker.admin.display import is_key
from django_pgbroker.conf import get_settings
from django_pgbroker.models import ArchivedJob, Job, RunGroup

PARAMETER = "database"
URL_ARGUMENT = "pgbroker_database"

#: An ID of these models identifies the database.
UNIQUE_ID_MODELS = (ArchivedJob, Job, RunGroup)

#: Stored text never matches, because its quotes are escaped.
_URL_ATTRIBUTE = re.compile(r'( (?:href|action|formaction)=")(/[^"]*)')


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
        for model, model_admin in site._registry.items()
        if getattr(model_admin, "has_database_urls", False)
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
        and is_key(object_id)
        and get_settings().database_of_id(int(object_id)) == alias
    )


def _dashboard_url(site: AdminSite) -> str:
    return f"{reverse('admin:index', current_app=site.name)}django_pgbroker/"


def _list_url(site: AdminSite, model: type[Model]) -> str:
    return reverse(f"admin:{model._meta.app_label}_{model._meta.model_name}_changelist", current_app=site.name)
