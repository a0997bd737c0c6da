"""What each stage of starting a process imports, and that the lazily loaded names behave like ordinary ones."""

import ast
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.test_architecture import own_imports_of

ROOT = Path(__file__).resolve().parents[1]

SCRIPT = """
import json, sys
import django
from django.conf import settings
from django.core import checks
from django.urls import include, path

settings.configure(
    INSTALLED_APPS=[f"django.contrib.{app}" for app in ("admin", "auth", "contenttypes")]
    + ["admin_extra_buttons", "django_pgbroker"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "unused"}},
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates"}],
    ROOT_URLCONF="__main__",
)
django.setup()
import django_pgbroker
from django.contrib import admin
from django_pgbroker import job

@job
def charge(order_id: int): ...

def loaded():
    return [name.removeprefix("django_pgbroker.") for name in sys.modules if name.startswith("django_pgbroker")]

report = {"setup": loaded(), "has_signals": hasattr(django_pgbroker, "signals")}
urlpatterns = [path("admin/", admin.site.urls), path("pgbroker/", include("django_pgbroker.urls"))]
report["urls"] = loaded()
checks.run_checks()
report |= {"check": loaded(), "all": list(sys.modules)}
report["chain"] = type(charge.s(1) | charge.s(2)).__name__
report["has_outbox"] = hasattr(django_pgbroker, "outbox")
from django_pgbroker.service.checks import load_lazy_modules
load_lazy_modules()
print(json.dumps(report | {"worker": loaded()}))
"""


@pytest.fixture(scope="module")
def fresh_process():
    environment = {name: value for name, value in os.environ.items() if name != "DJANGO_SETTINGS_MODULE"}
    return json.loads(subprocess.check_output([sys.executable, "-c", SCRIPT], cwd=ROOT, env=environment, timeout=120))


@pytest.mark.parametrize(("stage", "limit"), [("setup", 159), ("urls", 164), ("check", 169)])
def test_starting_a_project_loads_few_modules(fresh_process, stage, limit):
    modules = fresh_process[stage]

    assert len(modules) <= limit
    assert {name.partition(".")[0] for name in modules}.isdisjoint({"worker", "maintenance", "store", "metrics"})
    assert {name for name in modules if name.startswith("presenters.")} <= {"presenters.text", "presenters.values"}
    assert not [name for name in modules if name.startswith("admin.") and name.endswith(("views", "form", "forms"))]


def test_starting_a_project_loads_no_package_that_only_some_features_need(fresh_process):
    unneeded = {"croniter", "pygal", "prometheus_client", "cryptography", "celery", "django.contrib.postgres"}

    assert unneeded.isdisjoint(fresh_process["all"])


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


def test_a_worker_imports_the_code_of_the_built_in_jobs_at_startup(fresh_process):
    calls = ast.walk(ast.parse((ROOT / "django_pgbroker/jobs.py").read_text()))
    paths = [node.args[0].value for node in calls if isinstance(node, ast.Call) and ast.unparse(node.func) == "_run"]

    assert len(paths) == 4
    assert {path.removeprefix("django_pgbroker.").rpartition(".")[0] for path in paths} <= set(fresh_process["worker"])


def test_a_worker_imports_what_its_operations_import_inside_functions(fresh_process):
    loaded = {f"django_pgbroker.{name}" for name in fresh_process["worker"]}
    operations = [name for name in loaded if name.startswith("django_pgbroker.operations.")]

    assert "django_pgbroker.operations.declared_job" in operations
    assert set().union(*map(own_imports_of, operations)) - loaded == {"django_pgbroker.operations.job_typing"}  # Types.
