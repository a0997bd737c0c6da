"""Every command works, or says what it needs, in a project that lacks an optional part."""

import json

import pytest

from tests.migrations.conftest import ADMIN_SETTINGS, SQLITE
from tests.optional_parts.conftest import ADMIN

pytestmark = pytest.mark.slow

MAIL = """
EMAIL_BACKEND = "django.core.mail.backends.locmem.EmailBackend"
PGBROKER = {"ALERTS": {"recipients": ["ada@example.com"]}}
"""


def run_all(project, *, may_crash=()):
    project.run("-m", "tests.optional_parts.every_command")
    results = json.loads((project.folder / "results.json").read_text())
    assert len(results) > 100
    crashed = {line: text for line, (status, text) in results.items() if status == "crash"}
    unexpected = [f"{line}: {text}" for line, text in crashed.items() if not line.startswith(may_crash)]
    assert not unexpected, "\n".join(unexpected)
    return results


@pytest.mark.parametrize("apps", [[], ["django.contrib.contenttypes"]], ids=["bare", "contenttypes"])
def test_without_auth(billing, apps):
    billing.install(*apps, settings=MAIL)

    results = run_all(billing)

    assert results["pgbroker_worker --until-empty"][0] == 0
    assert results["pgbroker_alerts test"][0] == 0, results["pgbroker_alerts test"]
    for line in ("pgbroker_roles", next(each for each in results if each.endswith("--as ada"))):
        assert (results[line][0], "django.contrib.auth" in results[line][1]) == (1, True)


def test_with_an_admin_that_is_not_served(billing):
    billing.write("urls.py", "urlpatterns = []")
    billing.install(*ADMIN, settings=f"{ADMIN_SETTINGS}ROOT_URLCONF = 'urls'")

    results = run_all(billing)

    assert results["pgbroker_roles"][0] == results["pgbroker_worker --until-empty"][0] == 0


def test_on_sqlite(billing):
    billing.install(settings="CELERY_TASK_ALWAYS_EAGER = True", default=SQLITE)

    status, text = run_all(billing)["pgbroker_worker --until-empty"]

    assert (status, "PostgreSQL" in text) == (1, True)


@pytest.mark.expects_errors("ModuleNotFoundError")
def test_with_a_task_module_that_cannot_be_imported(billing):
    billing.write("billing/tasks.py", "import only_on_workers")
    # These act on what the code declares, so they stop with the project's own traceback.
    strict = tuple(f"pgbroker_{each}" for each in ("worker ", "move_tasks", "reaper", "reencrypt", "retention", "run"))

    results = run_all(billing, may_crash=strict)

    assert all(status for line, (status, _) in results.items() if line.startswith(strict))
    assert results["pgbroker_schedules sync"][0] == 1
    assert results["pgbroker_status"][0] == results["pgbroker_types list"][0] == 0
    assert "billing.tasks" in results["pgbroker_types list"][1]
