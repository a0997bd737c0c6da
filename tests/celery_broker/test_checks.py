"""System checks, and how a project's app and tasks are found."""

import pytest
from celery import bootsteps, signals
from django.core.checks import run_checks

from django_pgbroker import ConfigurationError
from django_pgbroker.apps import default_worker_queues
from django_pgbroker.registry import registry
from tests.celery_broker.helpers import declare
from tests.worker.handlers import gate
from tests.worker.workers import start

__all__ = ["gate", "start"]


def messages(*ids):
    return [f"{each.obj} {each.msg}" for each in run_checks() if each.id.partition(".")[2] in ids]


def test_default_settings_pass(app):
    assert messages("E024", "W025", "I002") == []


def test_ignored_settings_are_listed(app):
    class Probe(bootsteps.Step): ...

    app.conf.update(worker_concurrency=4, worker_max_tasks_per_child=5, worker_prefetch_multiplier=4)
    app.steps["worker"].add(Probe)

    found = messages("W025")
    assert len(found) == 3
    assert all(any(name in each for each in found) for name in ("worker_concurrency", "per_child", "Probe"))


@pytest.mark.parametrize(
    "setting", [{"result_backend": "rpc://"}, {"result_backend": "pgbroker://"}, {"task_protocol": 1}]
)
def test_unsupported_settings_are_errors(app, setting):
    app.conf.update(setting)
    assert len(messages("E024")) == 1


def test_a_missing_app_is_an_error(app, settings):
    app.conf.broker_url, settings.CELERY_BROKER_URL = "redis://", "pgbroker://"
    [message] = messages("E024")
    assert "JOB_MODULES" in message


def test_state_that_children_would_not_inherit_is_mentioned(app):
    def load_model(**kwargs): ...

    app.conf.worker_pool = "prefork"
    signals.worker_init.connect(load_model)
    [message] = messages("I002")
    assert "load_model" in message

    signals.worker_process_init.connect(load_model)
    assert messages("I002") == []


def test_an_app_on_another_broker_is_left_alone(app):
    app.conf.update(broker_url="redis://", worker_concurrency=4, imports=["missing"])
    declare(app, name="shop.task")(lambda: None)

    assert not registry.knows("shop.task")
    assert messages("E024", "W025") == []
    assert "*" not in default_worker_queues()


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
