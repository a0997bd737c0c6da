"""A Celery app on ``pgbroker://`` that exists for one test."""

import pytest
from celery import Celery, _state, signals
from celery.app import trace
from celery.backends.cache import _DUMMY_CLIENT_CACHE
from celery.utils.dispatch import Signal
from django.core.checks import registry as checks

from django_pgbroker.contrib import celery as adapter
from django_pgbroker.contrib.celery import app as finder
from django_pgbroker.contrib.celery import handler, job_types
from django_pgbroker.registry import registry
from django_pgbroker.runtime.lifecycle import names_declared, worker_event
from django_pgbroker.signals import job_cancelled
from tests.celery_broker.helpers import declare
from tests.outbox.brokers import CONNECT_SECONDS


@pytest.fixture
def app(broker_database, settings, monkeypatch):
    """Set options on ``app.conf``, and then declare tasks with ``@app.task``. Results are kept in memory."""
    settings.PGBROKER = {"POLL_MAX_SECONDS": 0.1}
    for name in ("CELERY_BROKER_URL", "CELERY_RESULT_BACKEND"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(registry, "_by_name", dict(registry._by_name))
    monkeypatch.setattr(registry, "_loader", None)
    monkeypatch.setattr(checks.registry, "registered_checks", set(checks.registry.registered_checks))
    monkeypatch.setattr(_state, "default_app", None)
    monkeypatch.setattr(_state._tls, "current_app", None)
    monkeypatch.setattr(_state, "_on_app_finalizers", set(_state._on_app_finalizers))
    monkeypatch.setattr(finder, "_found", None)
    monkeypatch.setattr("django_pgbroker.runtime.default_queue._names", {})
    monkeypatch.setattr(names_declared, "receivers", [])
    for signal in vars(signals).values():
        if isinstance(signal, Signal):
            monkeypatch.setattr(signal, "receivers", [])

    app = Celery("shop", broker="pgbroker://", backend="cache+memory://")
    app.conf.worker_pool = "threads"
    app.conf.broker_connection_timeout = CONNECT_SECONDS
    adapter.install()
    yield app

    registry.load_later(None)  # Restoring the settings would load the tasks, and connect the receivers again.
    app.close()
    trace.reset_worker_optimizations(app)
    handler._prepare_process.cache_clear()
    job_types._describe_foreign_task.cache_clear()
    worker_event.disconnect(adapter._on_worker_event)
    job_cancelled.disconnect(job_types._on_cancelled)
    _DUMMY_CLIENT_CACHE.clear()


@pytest.fixture
def echo(app):
    return declare(app, name="shop.echo")(lambda *args, **kwargs: [args, kwargs])
