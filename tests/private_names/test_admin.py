"""The private and undocumented parts of Django that the admin, the models and the commands use."""

import inspect
import re

import pytest
from django.apps import AppConfig
from django.contrib.admin import AdminSite, ModelAdmin
from django.contrib.admin.views.main import ChangeList
from django.core.management import call_command, load_command_class
from django.core.management.commands import loaddata
from django.db import connection
from django.db.models import Manager, Value
from django.test import RequestFactory
from django.views.debug import SafeExceptionReporterFilter

from django_pgbroker import apps
from django_pgbroker.admin import register_all
from django_pgbroker.models import Queue
from django_pgbroker.models.index_scan import IndexScan, run_scans
from tests.factories import QueueFactory

pytestmark = pytest.mark.oldest


class OwnFilter(SafeExceptionReporterFilter):
    hidden_settings = re.compile("PASS", re.IGNORECASE)


def test_the_error_filter_reads_hidden_settings_from_its_class(settings, monkeypatch):
    monkeypatch.setattr(OwnFilter, "hidden_settings", OwnFilter.hidden_settings)
    settings.DEFAULT_EXCEPTION_REPORTER_FILTER = f"{__name__}.OwnFilter"
    own, names = OwnFilter(), ["PGBROKER", "password", "OTHER"]
    assert [name for name in names if own.cleanse_setting(name, "x") != "x"] == ["password"]

    apps._hide_setting_in_error_reports()

    assert [name for name in names if own.cleanse_setting(name, "x") != "x"] == ["PGBROKER", "password"]


def test_a_site_calls_the_methods_that_are_wrapped_on_its_instance(monkeypatch):
    site, calls = AdminSite(name="wrapped"), []
    register_all(site)
    monkeypatch.setattr(site, "admin_view", lambda view, cacheable=False: view)
    [app_list] = [url for url in site.get_urls() if getattr(url, "name", "") == "app_list"]
    assert {"get_app_list", "app_index"} <= set(vars(site))
    assert inspect.unwrap(app_list.callback, stop=lambda view: view is site.app_index) is site.app_index

    monkeypatch.setattr(site, "get_app_list", lambda request: calls.append(request) or [])
    monkeypatch.setattr(site, "has_permission", lambda request: False)
    site.each_context(request := RequestFactory().get("/"))
    assert calls == [request]


@pytest.mark.parametrize(
    ("base", "name", "parameters"),
    [
        (AppConfig, "import_models", []),
        (Manager, "contribute_to_class", ["cls", "name"]),
        (ModelAdmin, "action_checkbox", ["obj"]),
        (ModelAdmin, "response_action", ["request", "queryset"]),
        (ModelAdmin, "render_change_form", ["request", "context", "add", "change", "form_url", "obj"]),
        (ChangeList, "get_queryset", ["request", "exclude_parameters"]),
        (ChangeList, "get_results", ["request"]),
        (ChangeList, "get_ordering", ["request", "queryset"]),
        (ChangeList, "get_ordering_field_columns", []),
    ],
)
def test_the_overridden_methods_exist(base, name, parameters):
    assert list(inspect.signature(getattr(base, name)).parameters)[1 : len(parameters) + 1] == parameters


@pytest.mark.django_db
def test_loaddata_saves_each_row_with_save_obj(tmp_path):
    (fixture := tmp_path / "rows.json").write_text(
        '[{"model": "django_pgbroker.queue", "pk": 987654, "fields": {"name": "loaded"}}]'
    )
    command = load_command_class("django_pgbroker", "loaddata")

    call_command(command, fixture, verbosity=0)

    assert isinstance(command, loaddata.Command)
    assert Queue.objects.get(name="loaded").pk != 987654, "load_label() stores it by its name"


def test_a_manager_has_the_instance_in_its_hints():
    queue = Queue()
    queue._state.db = "elsewhere"

    assert Queue.objects.db_manager(hints={"instance": queue}).all().db == "elsewhere"


@pytest.mark.django_db
def test_a_query_without_a_model_selects_its_annotations():
    queue = QueueFactory()

    results = run_scans({"queues": IndexScan(rows=Queue.objects.filter(pk=queue.pk), label=Value(7), limit=10)})

    assert results["queues"].labels == {queue.pk: 7}


def test_a_connection_has_the_module_of_its_driver():
    assert connection.Database.__name__ == "psycopg"
