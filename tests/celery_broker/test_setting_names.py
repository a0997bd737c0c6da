"""Checks and advice name Celery's settings as the project spells them."""

import subprocess
import sys
from types import SimpleNamespace

import pytest
from celery import Celery, _state
from django.core.checks import run_checks
from django.utils.functional import SimpleLazyObject
from kombu.exceptions import ContentDisallowed

from django_pgbroker.apps import _names_own_broker
from django_pgbroker.contrib.celery import app as finder
from django_pgbroker.contrib.celery.checks import check_pgbroker_worker
from django_pgbroker.contrib.celery.setting_names import spell
from tests.worker.handlers import gate
from tests.worker.workers import start
from tests.worker_processes.processes import PROJECT, database_of_this_run

__all__ = ["gate", "start"]

OWN = "pgbroker://"
ORDER = {"priority_order": "redis"}


@pytest.fixture
def configure(app, settings, monkeypatch):
    """Return a function that replaces the app with one that reads Django's settings."""

    def configure(namespace=None, **values):
        for name, value in values.items():
            setattr(settings, name, value)
        monkeypatch.setattr(finder, "_found", None)
        monkeypatch.setattr(_state, "default_app", None)
        apps[-1].close()
        apps.append(Celery("site", fixups=[]))
        apps[-1].config_from_object("django.conf:settings", namespace=namespace)
        return apps[-1]

    apps = [app]
    yield configure
    apps[-1].close()


def found(check_id):
    return [f"{each.msg} {each.hint}" for each in run_checks() if each.id == f"django_pgbroker.{check_id}"]


@pytest.mark.parametrize(
    ("namespace", "expected"),
    [
        (None, ["BROKER_URL", "CELERYD_POOL", "CELERYBEAT_SCHEDULE", "app.conf.singleton_lock_expiry"]),
        ("CELERY", ["CELERY_BROKER_URL", "CELERY_WORKER_POOL", "CELERY_BEAT_SCHEDULE", "CELERY_SINGLETON_LOCK_EXPIRY"]),
        ("TASKS", ["TASKS_BROKER_URL", "TASKS_WORKER_POOL", "TASKS_BEAT_SCHEDULE", "TASKS_SINGLETON_LOCK_EXPIRY"]),
    ],
)
def test_celery_reads_the_name_that_is_advised(configure, namespace, expected):
    names = ["broker_url", "worker_pool", "beat_schedule", "singleton_lock_expiry"]
    assert [spell(configure(namespace).conf, name) for name in names] == expected

    conf = configure(namespace, **dict.fromkeys(expected[:3], "set")).conf
    assert [conf[name] for name in names[:3]] == ["set"] * 3


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        (None, "app.conf.worker_pool"),
        (SimpleNamespace(broker_url=OWN), "worker_pool"),
        (SimpleNamespace(BROKER_URL=OWN), "CELERYD_POOL"),
    ],
)
def test_names_outside_djangos_settings(source, expected):
    with Celery("site", set_as_current=False, fixups=[], config_source=source) as other:
        assert spell(other.conf, "worker_pool") == expected


def test_an_app_with_only_old_names_on_its_conf_keeps_them():
    with Celery("site", set_as_current=False, fixups=[]) as other:
        other.conf.update(BROKER_URL=OWN, CELERY_DEFAULT_PRIORITY=3)
        assert spell(other.conf, "broker_transport_options") == "app.conf.BROKER_TRANSPORT_OPTIONS"


def test_a_setting_that_the_app_extends_is_read(configure):
    app = configure("CELERY", CELERY_BROKER_URL=OWN, CELERY_RESULT_BACKEND="redis://host")
    app.conf.result_backend = "redis://host/9"
    assert found("W031") == []


def test_another_brokers_lazy_url_is_not_evaluated(settings):
    settings.MQTT_BROKER_URL = SimpleLazyObject(pytest.fail)
    assert not _names_own_broker()


def test_an_old_name_beside_a_namespace_is_named_as_it_is(configure):
    conf = configure("CELERY", CELERYD_POOL="solo").conf
    is_read = conf.worker_pool == "solo"  # Celery 5.4 ignores it.
    assert spell(conf, "worker_pool") == ("CELERYD_POOL" if is_read else "CELERY_WORKER_POOL")


def test_the_manuals_url_without_a_namespace_names_the_old_setting(configure):
    app = configure(CELERY_BROKER_URL=OWN, BROKER_URL="redis://")
    [message] = found("E024")
    assert " BROKER_URL" in message

    app = configure(BROKER_URL=OWN)
    assert (app.conf.broker_url, found("E024"), found("W031")) == (OWN, [], [])


def test_an_old_url_that_no_app_reads_is_no_error(configure, start):
    app = configure(BROKER_URL=OWN)
    app.conf.broker_url = "redis://"
    [message] = found("W031")
    assert ("app.conf.broker_url" in message, found("E024")) == (True, [])
    start(until_empty=True).join()

    app = configure("CELERY", CELERY_BROKER_URL="redis://")
    assert found("W031") == found("E024") == []


@pytest.mark.parametrize(
    ("given", "value", "right"),
    [
        ("CELERY_BROKER_TRANSPORT_OPTIONS", ORDER, "BROKER_TRANSPORT_OPTIONS"),
        ("CELERY_TASK_ANNOTATIONS", {"*": {"keep": "failures"}}, "CELERY_ANNOTATIONS"),
        ("CELERY_BEAT_SCHEDULE", {"digest": {"task": "digest", "schedule": 60}}, "CELERYBEAT_SCHEDULE"),
        ("CELERY_WORKER_POOL", "threads", "CELERYD_POOL"),
    ],
)
def test_a_setting_of_the_manual_that_celery_does_not_read_is_reported(configure, given, value, right):
    app = configure(BROKER_URL=OWN, **{given: value})
    [message] = found("W031")
    assert f" {right}" in message

    app = configure(**{right: value})
    assert (found("W031"), app.conf.broker_url) == ([], OWN)


def test_transport_options_that_the_app_replaces_are_reported(configure, caplog):
    app = configure("CELERY", CELERY_BROKER_URL=OWN, CELERY_BROKER_TRANSPORT_OPTIONS=ORDER)
    assert found("W031") == []

    app.conf.broker_transport_options = {"visibility_timeout": 60}
    if "priority_order" in app.conf.broker_transport_options:
        pytest.skip("This version of Celery prefers the setting.")
    app.send_task("shop.echo", priority=1)
    [logged] = [each.getMessage() for each in caplog.records if getattr(each, "event", "") == "celery.priority_order"]
    for message in (logged, *found("W031")):
        assert "CELERY_BROKER_TRANSPORT_OPTIONS" in message
        assert "app.conf.broker_transport_options" in message
    assert len(found("W031")) == 1

    app.conf.broker_transport_options |= ORDER
    assert found("W031") == []


def test_advice_uses_the_old_names(configure, settings):
    app = configure(
        BROKER_URL=OWN,
        CELERY_TASK_PROTOCOL=1,
        CELERY_DEFAULT_PRIORITY=5,
        CELERYD_CONCURRENCY=2,
        BROKER_TRANSPORT_OPTIONS={"priority_steps": [0, 5]},
    )
    assert "CELERY_TASK_PROTOCOL" in found("E024")[0]
    assert all(" BROKER_TRANSPORT_OPTIONS" in found(each)[0] for each in ("W025", "W029"))
    assert "CELERYD_CONCURRENCY" in check_pgbroker_worker(app)[0].msg

    settings.CELERY_TASK_PROTOCOL = 2
    with pytest.raises(ContentDisallowed, match="CELERY_ACCEPT_CONTENT"):
        app.send_task("shop.echo", serializer="pickle")


LATE_APP = """
from django.apps import AppConfig

class Config(AppConfig):
    name = "late"

    def ready(self):
        import site_project.celery
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("setting", "arguments", "package"),
    [
        ("BROKER_URL", "config_source='django.conf:settings'", "other"),
        ("TASKS_BROKER_URL", "config_source='django.conf:settings', namespace='TASKS'", "other"),
        ("UNRELATED", "broker='pgbroker://'", "site_project"),
    ],
)
def test_a_later_app_can_be_the_first_to_import_celery(broker_database, tmp_path, setting, arguments, package):
    files = {
        "late/__init__.py": "",
        "late/apps.py": LATE_APP,
        "site_project/__init__.py": "",
        "site_project/celery.py": f"from celery import Celery\napp = Celery('site', {arguments})",
        f"{package}/__init__.py": "",
        f"{package}/settings.py": f"INSTALLED_APPS = ('django_pgbroker', 'late')\n{setting} = {OWN!r}\n"
        f"DATABASES = {{'default': {database_of_this_run()!r}}}",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    program = (
        "import django; django.setup(); from site_project.celery import app; app.send_task('shop.echo');"
        "from django_pgbroker.models import Job; print(Job.objects.count())"
    )
    environment = {"DJANGO_SETTINGS_MODULE": f"{package}.settings", "PYTHONPATH": str(PROJECT)}
    environment["PYTHONPYCACHEPREFIX"] = sys.pycache_prefix or ""

    process = subprocess.run(
        [sys.executable, "-c", program], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )

    assert process.stdout == "1\n", process.stderr
