"""The menu is short and ordered, and every page can be reached from it, on any admin site."""

import re

import pytest
from django.contrib import admin
from django.contrib.auth.models import Group
from django.urls import path

from django_pgbroker.admin import register_all
from django_pgbroker.models import LegalHold, Queue
from tests import factories
from tests.admin.pages import MODELS, list_url

pytestmark = pytest.mark.django_db


class CustomSite(admin.AdminSite):
    app_index_template = "admin/app_index.html"

    def get_app_list(self, request, app_label=None):
        return super().get_app_list(request, app_label)[::-1]


custom = CustomSite(name="custom")
custom.register([Group, LegalHold, Queue])
register_all(custom)
urlpatterns = [path("admin/", admin.site.urls), path("custom/", custom.urls)]


def menu(client, url="/admin/"):
    [app] = [app for app in client.get(url).context["available_apps"] if app["app_label"] == "django_pgbroker"]
    return app["models"]


def test_the_menu_is_in_order_of_use(operator):
    assert [entry["object_name"] for entry in menu(operator)] == [
        "Dashboard", "Job", "ErrorGroup", "Queue", "Worker", "Schedule", "RunGroup", "AuditEntry",
    ]  # fmt: skip


def test_every_list_is_at_most_one_link_from_the_menu(operator):
    pages = "".join(operator.get(entry["admin_url"]).text for entry in menu(operator))
    assert [model for model in MODELS if f'href="{list_url(model)}' not in pages] == []


@pytest.mark.parametrize("model", MODELS)
def test_one_permission_gives_one_menu_entry(staff_with, model):
    client = staff_with(f"view_{model}")
    assert [entry["admin_url"] for entry in menu(client)[1:]] == [list_url(model)]
    assert client.get(list_url(model)).context["related_pages"] == []


@pytest.mark.parametrize(("page", "entry"), [("", "dashboard"), ("worker/", "worker")])
def test_only_the_current_entry_is_highlighted(operator, page, entry):
    assert re.findall(r"model-(\w+) current-model", operator.get(f"/admin/django_pgbroker/{page}").text) == [entry]


@pytest.mark.urls(__name__)
def test_a_custom_site_gets_the_dashboard_and_keeps_its_own_behaviour(operator):
    factories.JobFactory()
    response = operator.get("/custom/django_pgbroker/")
    assert 'href="/custom/django_pgbroker/job/?' in response.text
    assert '"/admin/' not in response.text
    assert [app["app_label"] for app in response.context["available_apps"]] == ["django_pgbroker", "auth"]
    assert menu(operator, "/custom/")[-1]["object_name"] == "LegalHold"
    assert type(custom.get_model_admin(Queue)) is admin.ModelAdmin
    assert "problems" not in operator.get("/custom/auth/").context


@pytest.mark.urls("tests.admin.two_sites")
def test_a_site_shows_only_its_registered_models(operator):
    factories.BreakerFactory(state=1)
    factories.WorkerFactory()
    factories.QueueFactory()
    response = operator.get("/operations/django_pgbroker/")
    assert response.context["problems"] == []
    assert 'action="/operations/django_pgbroker/queue/' in response.text
    assert len(menu(operator, "/operations/")) == 3
