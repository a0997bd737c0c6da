"""``JOB_MODULES`` selects the modules with jobs, and a system check reports the others."""

import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from django.apps import apps

from django_pgbroker import ConfigurationError
from django_pgbroker.checks import check_job_modules
from django_pgbroker.conf import read_settings

JOB = "from django_pgbroker import job\n\n@job\ndef run(): ...\n"
FILES = {
    **dict.fromkeys(["jobs", "tasks", "billing/refunds", "views", "hooks", "tests/test_jobs"], JOB),
    "__init__": "",
    "other_queue": "from other_queue import job\n\n@job\ndef run(): ...\n",
    "apps": "from django.apps import AppConfig\n\nclass Shop(AppConfig):\n name = 'shop'\n def ready(self):\n  import shop.hooks\n",  # noqa: E501
}
START = """
import sys, django
from django.conf import settings
sys.path.insert(0, sys.argv[1])
settings.configure(
    INSTALLED_APPS=["django_pgbroker", "shop"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql"}},
    PGBROKER={"JOB_MODULES": sys.argv[2:]} if sys.argv[2:] else {},
)
django.setup()
from django.core.checks import run_checks
from django_pgbroker.registry import registry
print(*(name for name in registry.names() if name.startswith("shop.")))
import shop.views
print(*(each.obj for each in run_checks() if each.id == "django_pgbroker.W009"))
"""


@pytest.fixture
def start(tmp_path):
    for name, source in FILES.items():
        path = tmp_path / "shop" / f"{name}.py"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(source)
    return lambda *modules: subprocess.run(
        [sys.executable, "-c", START, tmp_path, *modules],
        cwd=Path(__file__).parents[1],
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("modules", "found", "reported"),
    [
        ([], "shop.hooks.run shop.jobs.run", "shop.billing.refunds shop.tasks shop.views"),
        (
            ["tasks", "shop.billing.refunds"],
            "shop.billing.refunds.run shop.hooks.run shop.tasks.run",
            "shop.jobs shop.views",
        ),
    ],
)
def test_every_job_is_either_found_or_reported(start, modules, found, reported):
    done = start(*modules)

    assert done.stdout.splitlines() == [found, reported], done.stderr


def test_an_installed_package_whose_jobs_module_is_left_out_is_reported(tmp_path, monkeypatch, settings):
    folder = tmp_path / "site-packages" / "mailer"
    folder.mkdir(parents=True)
    for name in ("__init__", "jobs", "examples"):
        (folder / f"{name}.py").write_text("" if name == "__init__" else JOB)
    settings.PGBROKER = {"JOB_MODULES": ["tasks"]}
    monkeypatch.setattr(apps, "get_app_configs", lambda: [SimpleNamespace(name="mailer", path=folder)])

    [warning] = check_job_modules(None)

    assert warning.obj == "mailer.jobs"
    assert "['tasks', 'jobs']" in warning.hint


@pytest.mark.slow
def test_a_wrong_path_names_the_setting(start):
    assert "JOB_MODULES" in start("shop.nothing").stderr.splitlines()[-1]


@pytest.mark.parametrize("value", ["tasks", ["tasks.py"], ["shop/tasks"], [""], [None]])
def test_invalid_values(value):
    with pytest.raises(ConfigurationError, match="JOB_MODULES"):
        read_settings({"JOB_MODULES": value}, ["default"])
