"""System checks, and how a project's app and tasks are found."""

import re
from pathlib import Path

import celery
import pytest
from celery import Celery, bootsteps, signals
from django.core.checks import run_checks
from kombu.common import Broadcast

from django_pgbroker import ConfigurationError
from django_pgbroker.contrib.celery.checks import NEWEST_TESTED
from django_pgbroker.registry import registry
from tests.celery_broker.helpers import declare
from tests.worker.handlers import gate
from tests.worker.workers import start

__all__ = ["gate", "start"]


def messages(*ids):
    return [f"{each.obj} {each.msg}" for each in run_checks() if each.id.partition(".")[2] in ids]


@pytest.fixture
def start_warnings(app, start, caplog):
    """Return a function that starts ``pgbroker_worker``'s worker, and returns its warnings about Celery."""

    def start_warnings():
        caplog.clear()
        start(until_empty=True).join()
        return [each.getMessage() for each in caplog.records if getattr(each, "event", "") == "celery.unsupported"]

    return start_warnings


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that makes a package look installed. It can't be imported."""

    def install(name):
        (tmp_path / f"{name}.py").write_text("raise AssertionError")
        monkeypatch.syspath_prepend(tmp_path)

    return install


def test_default_settings_pass(app, echo, start_warnings):
    assert messages("E024", "W025", "W026", "W027", "I002") == []
    assert start_warnings() == []


def test_only_pgbroker_worker_warns_about_features_of_celerys_worker(app, start_warnings, settings):
    class Probe(bootsteps.Step): ...

    app.conf.update(worker_concurrency=4, worker_send_task_events=True, task_send_sent_event=True)
    app.steps["worker"].add(Probe)
    declare(app, name="shop.batch", Strategy=lambda *args: None)(lambda requests: None)
    other = Celery("other", broker="pgbroker://", set_as_current=False)
    declare(other, name="other.task", shared=False, lazy=False)(lambda: None)

    try:
        assert messages("E024", "W025", "I002") == []
        found = start_warnings()
        settings.SILENCED_SYSTEM_CHECKS = ["django_pgbroker.W025"]
        assert start_warnings() == []
    finally:
        other.close()

    subjects = ["shop.batch", "'other'", "worker_concurrency", "worker_send_task_events", "Probe"]
    assert all(name in each and "`celery worker`" in each for name, each in zip(subjects, found, strict=True))


@pytest.mark.parametrize(
    ("setting", "subject"),
    [
        ({"broker_transport_options": {"priority_steps": [0, 5]}}, "priority_steps"),
        ({"broker_transport_options": {"queue_order_strategy": "priority"}}, "queue_order_strategy"),
        ({"task_queue_max_priority": 10}, "task_queue_max_priority"),
        ({"task_queues": [Broadcast("everyone")]}, "everyone"),
    ],
)
def test_settings_that_no_worker_supports_are_warnings(app, setting, subject):
    app.conf.update(setting)
    [message] = messages("W025")
    assert subject in message


def test_the_newest_tested_celery_is_the_pinned_one():
    requirements = (Path(__file__).parents[2] / "requirements/dev.txt").read_text()
    assert tuple(map(int, re.search(r"^celery==(\d+)\.(\d+)", requirements, re.MULTILINE).groups())) == NEWEST_TESTED


@pytest.mark.parametrize(
    ("version", "warns"),
    [
        ((5, 5, 0, ""), False),
        ((5, 7, 99, ""), False),
        ((5, 8, 0, "rc1"), True),
        ((5, 10, 0, ""), True),
        ((6, 0, 0, "a1"), True),
    ],
)
def test_a_newer_celery_is_a_warning(app, monkeypatch, version, warns):
    monkeypatch.setattr("django_pgbroker.contrib.celery.checks.NEWEST_TESTED", (5, 7))
    monkeypatch.setattr(celery, "VERSION", celery.VERSION._make((*version, "")))
    assert len(messages("W027")) == warns

    app.conf.broker_url = "redis://"
    assert messages("W027") == []


def test_harmless_transport_options_pass(app):
    options = {"visibility_timeout": 60, "global_keyprefix": "shop", "queue_order_strategy": "round_robin"}
    app.conf.broker_transport_options = options
    assert messages("W025") == []


def test_singleton_locks_need_their_own_url(app, install):
    install("celery_singleton")
    assert len(messages("W026")) == 1

    app.conf.singleton_backend_url = "redis://"
    assert messages("W026") == []

    app.conf.update(singleton_backend_url=None, result_backend="redis://")
    assert messages("W026") == []


@pytest.mark.parametrize(
    "setting", [{"result_backend": "rpc://"}, {"result_backend": "pgbroker://"}, {"task_protocol": 1}]
)
def test_unsupported_settings_are_errors(app, setting):
    app.conf.update(setting)
    assert len(messages("E024")) == 1


def test_a_missing_app_is_an_error(app, settings, start):
    app.conf.broker_url, settings.CELERY_BROKER_URL = "redis://", "pgbroker://"
    [message] = messages("E024")
    assert "no Celery app" in message

    worker = start(until_empty=True)
    with pytest.raises(ConfigurationError, match="JOB_MODULES"):
        worker.join()
    worker.error = None


def test_state_that_children_would_not_inherit_is_mentioned(app, start_warnings):
    def load_model(**kwargs): ...

    app.conf.worker_pool = "prefork"
    signals.worker_init.connect(load_model)
    assert messages("I002") == []
    [message] = start_warnings()
    assert "load_model" in message

    signals.worker_process_init.connect(load_model)
    assert start_warnings() == []


def test_an_app_on_another_broker_is_left_alone(app):
    app.conf.update(broker_url="redis://", worker_concurrency=4, imports=["missing"])
    declare(app, name="shop.task")(lambda: None)

    assert not registry.knows("shop.task")
    assert messages("E024", "W025") == []


def test_sending_a_task_imports_no_other_task_modules(app, echo):
    app.conf.imports = ["missing"]
    echo.delay()
    app.send_task("other")

    with pytest.raises(ModuleNotFoundError):
        registry.all()
    app.loader.default_modules = ()


def test_an_invalid_rate_limit_names_its_task(app):
    declare(app, name="shop.task", rate_limit="5/week")(lambda: None)
    with pytest.raises(ConfigurationError, match=r"shop\.task"):
        registry.all()
    del app.tasks["shop.task"]


def test_a_worker_refuses_the_name_of_celerys_default_queue(app, start):
    worker = start("celery")
    with pytest.raises(ConfigurationError, match="default"):
        worker.join()
    worker.error = None
