"""All changes to an ``AdminSite``: the dashboard and the menu.

Django has no hook for an app to order its menu entries, or to provide the view of its index page. So two methods are
wrapped on each site that has our models, never on its class. Each calls the site's own method, and leaves other apps
unchanged.
"""

from functools import wraps
from typing import Any
from weakref import WeakSet

from django.contrib.admin import AdminSite
from django.http import HttpRequest, HttpResponse
from django.template.response import TemplateResponse

from django_pgbroker.admin.access import in_user_tenants, redirect_without_tables
from django_pgbroker.admin.databases import in_selected_database
from django_pgbroker.admin.import_errors import tolerate_import_errors
from django_pgbroker.admin.navigation import arrange_menu

_APP = "django_pgbroker"
_extended: WeakSet[AdminSite] = WeakSet()


def extend_site(site: AdminSite) -> None:
    if site in _extended:
        return
    _extended.add(site)
    site_app_index = site.app_index
    assigned_app_list = vars(site).get("get_app_list")

    def get_app_list(request: HttpRequest, *args: Any, **kwargs: Any) -> list[Any]:
        # Projects often replace this method on the class, and may do so later.
        original = assigned_app_list or type(site).get_app_list.__get__(site)
        return [
            {**app, "models": arrange_menu(app, request)} if app.get("app_label") == _APP else app
            for app in original(request, *args, **kwargs)
        ]

    def dashboard(request: HttpRequest, response: TemplateResponse) -> TemplateResponse:
        from django_pgbroker.admin.dashboard.view import show_dashboard

        in_user_tenants(site, show_dashboard)(request, site, response)
        return response

    @wraps(site_app_index)
    def app_index(request: HttpRequest, app_label: str, *args: Any, **kwargs: Any) -> HttpResponse:
        if app_label == _APP and (redirect := redirect_without_tables(site, request)):
            return redirect
        response = site_app_index(request, app_label, *args, **kwargs)
        if app_label == _APP and isinstance(response, TemplateResponse):
            response = in_selected_database(site, None, tolerate_import_errors(dashboard))(request, response)
        return response

    vars(site).update(get_app_list=get_app_list, app_index=app_index)
