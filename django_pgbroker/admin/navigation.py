"""The frame around every page: the admin menu, the links to related pages and the theme's static files.

Themes are supported with templates and static files only, so the admin classes are the same under every theme.
"""

from typing import Any

from django.apps import apps
from django.db.models import Model
from django.forms import Media
from django.http import HttpRequest
from django.utils.text import capfirst
from django.utils.translation import gettext_lazy as _

from django_pgbroker import models
from django_pgbroker.admin.access import Viewer
from django_pgbroker.admin.themes import is_theme_replaced

NAVIGATION_MEDIA = Media(css={"all": ["django_pgbroker/navigation.css"]})

#: The menu, in order of use. Each entry is the first model of its group that the user can view.
_GROUPS: tuple[tuple[type[Model], ...], ...] = (
    (models.Job, models.ArchivedJob, models.DeadLetter, models.Execution, models.JobType),
    (models.ErrorGroup, models.Breaker),
    (models.Queue, models.Limit, models.Tenant),
    (models.Worker,),
    (models.Schedule, models.ScheduleRun),
    (models.RunGroup, models.Signal),
    (models.AuditEntry,),
)

#: These models share one link, because the tabs of the job list lead to all of them.
_JOB_MODELS = (models.Job, models.ArchivedJob, models.DeadLetter)

_TITLES: dict[type[Model], Any] = {
    **dict.fromkeys(_JOB_MODELS, models.Job._meta.verbose_name_plural),
    models.ErrorGroup: _("Errors"),
    models.AuditEntry: _("Audit log"),
}


def title_of(model: type[Model]) -> str:
    return str(capfirst(_TITLES.get(model) or model._meta.verbose_name_plural))


def arrange_menu(app: dict[str, Any], request: HttpRequest) -> list[dict[str, Any]]:
    """Return the entries for this app's item of ``AdminSite.get_app_list()``. A project's own entries come last."""
    url = app["app_url"]
    menu = [
        {
            "model": models.StatSummary,
            "name": _("Dashboard"),
            "object_name": "Dashboard",
            "perms": {"add": False, "change": False, "delete": False, "view": True},
            # Django highlights every entry whose URL is a part of the current path.
            "admin_url": url if request.path == url else f"{url}?since=1h",
            "add_url": None,
            "view_only": True,
        }
    ]
    entries = {entry.get("model"): entry for entry in app["models"]}
    for group in _GROUPS:
        menu += [{**entries[model], "name": title_of(model)} for model in group if model in entries][:1]
    return menu + [entry for entry in app["models"] if not _group_of(entry.get("model"))]


def main_pages(viewer: Viewer) -> list[dict[str, Any]]:
    """Return the menu as links, for the dashboard on a phone."""
    firsts = [next(filter(viewer.can_view, group), None) for group in _GROUPS]
    return [{"title": title_of(model), "url": viewer.url(model)} for model in firsts if model]


def related_pages(viewer: Viewer, current: type[Model]) -> list[dict[str, Any]]:
    """Return the links to the lists that share a menu entry with ``current``."""
    pages: dict[str, dict[str, Any]] = {}
    for model in filter(viewer.can_view, _group_of(current)):
        title = title_of(model)
        pages.setdefault(title, {"title": title, "url": viewer.url(model), "is_current": title == title_of(current)})
    return list(pages.values()) if len(pages) > 1 else []


def _group_of(model: type[Model]) -> tuple[type[Model], ...]:
    return next((group for group in _GROUPS if model in group), ())


def theme_media() -> Media:
    """Return the stylesheets and scripts that every page needs under the installed theme."""
    stylesheets, scripts = ["django_pgbroker/admin.css"], []
    if is_theme_replaced():
        stylesheets.insert(0, "django_pgbroker/standalone.css")
    elif apps.is_installed("unfold"):
        stylesheets.append("django_pgbroker/unfold.css")
        scripts.append("django_pgbroker/unfold.js")
    return Media(css={"all": stylesheets}, js=scripts)
