"""``migrate``, ``flush`` and the system checks don't import task modules, and keep what workers declared."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from importlib.util import find_spec
from io import StringIO

import pytest
from django.core.checks import run_checks
from django.core.management import call_command
from django.db import connection

from django_pgbroker.contrib import celery as adapter
from django_pgbroker.contrib.celery import beat
from django_pgbroker.models import Schedule
from django_pgbroker.registry import registry
from tests.celery_broker.helpers import declare
from tests.management.commands import run
from tests.worker.handlers import gate
from tests.worker.workers import start
from tests.worker_processes.processes import ManageProcess, database_of_this_run

__all__ = ["gate", "start"]


def migrate():
    call_command("migrate", verbosity=0, skip_checks=False)


def restart(*task_names):
    """Forget these job types, as a new process would."""
    for name in task_names:
        registry.forget(name)
    adapter.install()


def read_limits():
    with connection.cursor() as cursor:
        cursor.execute(
            "select job_limit.id, name, per_seconds, declared_per_seconds, job_type_id from pgbroker.job_limit"
            " left join pgbroker.limit_job_type on limit_id = job_limit.id"
        )
        return cursor.fetchall()


@pytest.fixture
def broken_tasks(app):
    """The app has a task module that can't be imported."""
    app.conf.imports = ["missing"]
    yield
    assert not app.finalized  # Receivers of on_after_finalize import tasks too.


@pytest.mark.usefixtures("broken_tasks")
def test_migrate_and_flush_import_no_tasks():
    migrate()
    call_command("flush", interactive=False, verbosity=0)


@pytest.mark.parametrize("celery_beat", [False, True])
@pytest.mark.usefixtures("broken_tasks")
def test_only_the_deployment_check_of_periodic_tasks_imports_tasks(settings, celery_beat):
    registry.load_later(None)  # Changing the setting would load the tasks.
    settings.PGBROKER = {"CELERY_BEAT": celery_beat}
    restart()
    run_checks()
    assert ("django_pgbroker.W028" in [each.id for each in run_checks(include_deployment_checks=True)]) is celery_beat


@pytest.mark.skipif(not find_spec("django.tasks"), reason="Django 5.2 has no Tasks framework")
@pytest.mark.usefixtures("broken_tasks")
def test_the_checks_of_the_tasks_backend_import_no_celery_tasks(settings):
    settings.TASKS = {"default": {"BACKEND": "django_pgbroker.backend.PgBrokerBackend"}}
    from django.tasks import default_task_backend

    assert default_task_backend.check() == []


def test_a_task_that_the_settings_name_is_found(app, echo, settings):
    registry.load_later(None)
    settings.PGBROKER = {"HTTP": {"hook": "builtins.bool", "job_types": [echo.name]}}
    restart()
    assert "django_pgbroker.E001" not in [each.id for each in run_checks()]


def test_workers_declare_rate_limits_and_migrate_keeps_them(app, start):
    task = declare(app, name="shop.limited")(lambda: None)

    for rate_limit, periods in (("1/m", [60]), ("2/m", [30]), (None, [])):
        task.rate_limit = rate_limit
        stored = read_limits()
        restart(task.name)
        migrate()
        assert read_limits() == stored

        start(until_empty=True).join()
        assert [row[2] for row in read_limits()] == periods


@pytest.mark.parametrize(
    "command",
    ["limits set TASK --burst 2", "limits show TASK", "limits list", "types quarantine TASK", "types show TASK"],
)
@pytest.mark.parametrize("is_sent", [False, True])
def test_commands_find_a_task_before_any_worker_has_started(app, command, is_sent):
    task = declare(app, name="shop.limited", rate_limit="1/m")(lambda: None)
    if is_sent:
        task.delay()
    restart(task.name)

    result = run(*f"pgbroker_{command}".replace("TASK", task.name).split())

    assert (result.status, task.name in result.out) == (0, True)
    assert [row[1:4] for row in read_limits()] == [(task.name, 60, 60)]


def test_commands_that_find_a_task_at_once_store_its_limit_once(app):
    task = declare(app, name="shop.limited", rate_limit="1/m")(lambda: None)
    registry.all()

    def use(arguments):
        with closing(connection):
            return run("pgbroker_limits", *arguments, task.name).status

    with ThreadPoolExecutor(4) as pool:
        assert set(pool.map(use, [["show"], ["set", "--burst=2"], ["show"], ["set", "--burst=3"]])) == {0}
    assert len(read_limits()) == 1


def test_migrate_syncs_the_periodic_tasks_that_task_modules_add(app, settings, caplog):
    def add(sender, **_):
        sender.add_periodic_task(30, sender.signature("shop.echo"), name="often")
        sender.add_periodic_task(0.5, sender.signature("shop.echo"), name="too often")

    registry.load_later(None)
    settings.PGBROKER = {"CELERY_BEAT": True}
    app.on_after_finalize.connect(add)
    restart(beat.JOB_TYPE)
    call_command("migrate", stdout=(printed := StringIO()), skip_checks=False)

    [warning] = [each for each in run_checks(include_deployment_checks=True) if each.id == "django_pgbroker.W028"]
    assert "too often" in warning.msg
    assert warning.msg in printed.getvalue()
    assert Schedule.objects.filter(name__contains="often").get().name == "celery:often"
    [refused] = [each for each in caplog.records if getattr(each, "event", "") == "schedule.refused"]
    assert "too often" in refused.getMessage()


@pytest.mark.slow
@pytest.mark.usefixtures("broker_database")
@pytest.mark.parametrize("has_celery_module", [False, True])
def test_an_app_that_nothing_imports_is_checked_without_its_tasks(tmp_path, has_celery_module):
    (project := tmp_path / "lazy_shop").mkdir()
    (project / "__init__.py").touch()
    (project / "tasks.py").write_text("raise SystemExit('tasks were imported')")
    (project / "settings.py").write_text("from tests.celery_broker.settings import *\nINSTALLED_APPS[-1] = 'lazy_shop'")
    celery = {"CELERY_TASK_QUEUE_MAX_PRIORITY": 10}
    if has_celery_module:
        app = "import celery\napp = celery.Celery('shop', broker='pgbroker://', task_queue_max_priority=10)"
        (project / "celery.py").write_text(app)
        celery = {}
    environment = {
        "DJANGO_SETTINGS_MODULE": "lazy_shop.settings",
        "PYTHONPATH": str(tmp_path),
        "SCENARIO_CELERY": json.dumps(celery),
    }

    process = ManageProcess(("migrate",), {}, database_of_this_run(), environment)

    assert process.wait() == 0, process.output
    assert "django_pgbroker.W025" in process.output
