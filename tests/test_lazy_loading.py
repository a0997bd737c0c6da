"""What ``django.setup()`` imports, and that the lazily loaded names and admin classes behave like ordinary ones."""

import ast
import json
import os
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest
from django.apps import apps
from django.contrib.admin import AdminSite, ModelAdmin

import django_pgbroker
from django_pgbroker.admin import JobAdmin, QueueAdmin
from django_pgbroker.admin.lazy import lazy_admin
from django_pgbroker.models import Queue

ROOT = Path(__file__).resolve().parents[1]

SCRIPT = """
import json, re, sys
from pathlib import Path
import django
from django.conf import settings

settings.configure(
    INSTALLED_APPS=[f"django.contrib.{app}" for app in ("admin", "auth", "contenttypes")] + ["django_pgbroker"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "unused"}},
)
django.setup()
import django_pgbroker
from django_pgbroker import job

@job
def charge(order_id: int): ...

def loaded():
    return [name.removeprefix("django_pgbroker.") for name in sys.modules if name.startswith("django_pgbroker")]

report = {"setup": loaded(), "has_signals": hasattr(django_pgbroker, "signals")}
report["chain"] = type(charge.s(1) | charge.s(2)).__name__
report["has_outbox"] = hasattr(django_pgbroker, "outbox")
from django_pgbroker.management.startup.checks import load_lazy_modules
load_lazy_modules()
print(json.dumps(report | {"worker": loaded()}))
"""


@pytest.fixture(scope="module")
def fresh_process():
    environment = {name: value for name, value in os.environ.items() if name != "DJANGO_SETTINGS_MODULE"}
    return json.loads(subprocess.check_output([sys.executable, "-c", SCRIPT], cwd=ROOT, env=environment, timeout=120))


def test_setup_and_declaring_a_job_load_few_modules(fresh_process):
    modules = fresh_process["setup"]

    assert len(modules) <= 150
    assert {name.partition(".")[0] for name in modules}.isdisjoint({"worker", "maintenance", "store", "presenters"})
    assert [name for name in modules if name.startswith("admin.")] == ["admin.lazy"]


def test_signatures_can_be_chained_without_importing_chain(fresh_process):
    assert fresh_process["chain"] == "Chain"


def test_the_documented_submodules_are_attributes_of_the_package(fresh_process):
    assert (fresh_process["has_signals"], fresh_process["has_outbox"]) == (True, True)


def test_a_schedule_can_be_created_before_setup():
    script = (
        "from django.conf import settings; settings.configure();"
        "from django_pgbroker import cron; print(cron('0 3 * * *'))"
    )

    assert "0 3 * * *" in subprocess.check_output([sys.executable, "-c", script], cwd=ROOT, text=True, timeout=120)


def test_the_default_site_can_wrap_each_class_that_it_registers():
    script = (
        SCRIPT.partition("django.setup()")[0]
        + """
from django.contrib import admin

register = admin.AdminSite.register
admin.AdminSite.register = lambda site, model, admin_class=None: register(site, model, admin_class, list_per_page=7)
django.setup()
print({each.list_per_page for each in admin.site._registry.values()})
"""
    )

    assert subprocess.check_output([sys.executable, "-c", script], cwd=ROOT, text=True, timeout=120).strip() == "{7}"


def test_a_worker_imports_the_code_of_the_built_in_jobs_at_startup(fresh_process):
    calls = ast.walk(ast.parse((ROOT / "django_pgbroker/jobs.py").read_text()))
    paths = [node.args[0].value for node in calls if isinstance(node, ast.Call) and ast.unparse(node.func) == "_run"]

    assert len(paths) == 4
    assert {path.removeprefix("django_pgbroker.").rpartition(".")[0] for path in paths} <= set(fresh_process["worker"])


def test_type_checkers_see_the_same_public_names_as_python():
    imports = [
        node for node in ast.walk(ast.parse(Path(django_pgbroker.__file__).read_text())) if hasattr(node, "level")
    ]
    modules = {alias.name: node.module for node in imports for alias in node.names}

    for name in django_pgbroker.__all__:
        assert getattr(django_pgbroker, name) is getattr(import_module(modules[name]), name)
    assert set(django_pgbroker.__all__) <= set(dir(django_pgbroker))
    assert not hasattr(django_pgbroker, "unknown")


@pytest.fixture
def placeholder():
    site = AdminSite()
    site.register(Queue, lazy_admin(f"{QueueAdmin.__module__}.QueueAdmin"))
    return site.get_model_admin(Queue)


def test_a_placeholder_becomes_the_real_admin_on_first_use(placeholder):
    assert type(placeholder) is not QueueAdmin

    assert isinstance(placeholder, QueueAdmin)

    assert placeholder.list_display == QueueAdmin.list_display

    assert type(placeholder) is QueueAdmin
    assert vars(placeholder).keys() == vars(QueueAdmin(Queue, AdminSite())).keys()


def test_an_attribute_set_on_a_placeholder_is_kept(placeholder):
    placeholder.opts = "changed"

    assert (placeholder.opts, placeholder.model) == ("changed", Queue)


def test_an_attribute_set_on_the_class_of_a_placeholder_reaches_the_real_class(placeholder, monkeypatch):
    monkeypatch.setattr(QueueAdmin, "list_per_page", 100)

    type(placeholder).list_per_page = 7

    assert placeholder.list_per_page == QueueAdmin.list_per_page == 7


def test_instance_and_subclass_checks_use_the_real_class(placeholder):
    placeholder_class = type(placeholder)

    assert isinstance(QueueAdmin(Queue, AdminSite()), placeholder_class)
    assert issubclass(QueueAdmin, placeholder_class)
    assert not issubclass(JobAdmin, placeholder_class)


def test_the_class_of_a_placeholder_can_be_subclassed_inspected_and_registered_again(placeholder):
    class Theme(ModelAdmin):
        pass

    class Custom(type(placeholder)):
        list_per_page = 7

    site = AdminSite()
    site.register(Queue, type(placeholder), list_per_page=9)

    assert Custom.__bases__ == (QueueAdmin,)
    assert type("Themed", (Theme, type(placeholder)), {}).__bases__ == (Theme, QueueAdmin)
    assert type(placeholder).list_display == QueueAdmin.list_display != JobAdmin.list_display
    assert isinstance(site.get_model_admin(Queue), QueueAdmin)
    assert site.get_model_admin(Queue).list_per_page == 9


def test_models_are_registered_in_the_order_of_release_0_2():
    """The IDs of permissions follow this order, and projects can have them in fixtures."""
    names = [model.__name__ for model in apps.get_app_config("django_pgbroker").get_models()]

    assert names[-4:] == ["StatTotal", "StatDelta", "Tenant", "Worker"]
    assert names[:-3] == sorted(names[:-3])
