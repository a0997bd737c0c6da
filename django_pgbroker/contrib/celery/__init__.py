"""Run Celery tasks as jobs when Celery's broker URL is ``pgbroker://``. See docs/start/celery.md.

Celery stays the API. ``transport`` receives its messages, and ``publishing`` stores each as a job of a type from
``job_types``. ``consumer`` hands the jobs to Celery's own worker, and ``relay`` carries its commands and events.
In ``pgbroker_worker``, ``handler`` passes the message to Celery's tracer, and ``control`` answers from the database.
``brokers`` keeps queues on other brokers, and ``recording`` stores the outcomes of their tasks.
``moving`` takes waiting tasks from another broker, and back.
On any broker, ``attempts`` follows a task to its outcome, and ``receivers`` add what only the task's process knows.

Every process that uses Celery imports this module, so it loads the others only when they are needed.
"""

import os
from typing import Any

from celery import signals
from django.core.checks import CheckMessage, register
from kombu.transport import TRANSPORT_ALIASES

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.app import (
    SCHEME,
    URL_SETTINGS,
    find_app,
    is_in_settings,
    is_pgbroker_url,
    list_all_apps,
    list_apps,
    uses_pgbroker,
)
from django_pgbroker.lazy import lazy_function
from django_pgbroker.registry import registry
from django_pgbroker.runtime.lifecycle import (
    beat_call_wanted,
    database_migrated,
    jobs_redriven,
    names_declared,
    redrive_requested,
    task_names_wanted,
    task_parameters_wanted,
    waiting_jobs_cancelled,
    worker_event,
)

TRANSPORT = f"{__name__}.transport:Transport"

_add_network_timeouts = lazy_function("django_pgbroker.runtime.db.network_timeouts.add_network_timeouts")
_add_recording_step = lazy_function(f"{__name__}.recording.step.add_step")
_add_step = lazy_function(f"{__name__}.consumer.step.add_step")
_connect_receivers = lazy_function(f"{__name__}.receivers.connect_receivers")
_check_celery = lazy_function(f"{__name__}.checks.check_celery")
_check_late_entries = lazy_function(f"{__name__}.checks.check_late_entries")
_convert_old_tasks = lazy_function(f"{__name__}.old_tasks.convert_old_tasks")
_declare_default_name = lazy_function(f"{__name__}.queues.declare_default_name")
_find_beat_call = lazy_function(f"{__name__}.beat.find_call")
_find_revoked = lazy_function(f"{__name__}.redrives.find_revoked")
_forget_results = lazy_function(f"{__name__}.redrives.forget_results")
_guard_results = lazy_function(f"{__name__}.uncommitted.guard_results")
_list_parameters = lazy_function(f"{__name__}.parameters.list_parameters")
_list_task_names = lazy_function(f"{__name__}.parameters.list_task_names")
_on_worker_event = lazy_function(f"{__name__}.worker_signals.send_worker_signals")
_prepare_celery_worker = lazy_function(f"{__name__}.brokers.prepare_celery_worker")
_protect_forks = lazy_function("django_pgbroker.runtime.db.forks.protect_forks")
_register_tasks = lazy_function(f"{__name__}.job_types.register_tasks")
_revoke_cancelled = lazy_function(f"{__name__}.revocations.revoke_cancelled")
_watch_reprs = lazy_function(f"{__name__}.reprs.watch_reprs")


def install() -> None:
    """Make ``pgbroker://`` a known transport. Nothing else changes unless a Celery app uses it."""
    TRANSPORT_ALIASES[SCHEME] = TRANSPORT
    registry.load_later(_load)
    register(_check)
    register(_check_beat, "pgbroker_beat", deploy=True)
    waiting_jobs_cancelled.connect(_on_cancelled)
    redrive_requested.connect(_on_redrive_requested)
    jobs_redriven.connect(_on_redriven)
    names_declared.connect(_on_names_declared)
    database_migrated.connect(_on_migrated)
    task_names_wanted.connect(_on_task_names_wanted)
    task_parameters_wanted.connect(_on_parameters_wanted)
    beat_call_wanted.connect(_on_beat_call_wanted)
    signals.beat_init.connect(_on_beat_init)
    signals.worker_init.connect(_on_worker_init)
    for app in list_all_apps():  # A chain or a chord creates its results before it publishes anything.
        app.on_after_configure.connect(_on_configured)
        if app.configured:
            _on_configured(app)
    if os.environ.get("FORKED_BY_MULTIPROCESSING"):  # A child process that Celery has spawned instead of forking it.
        _connect_receivers()
        _add_network_timeouts()


def _load() -> None:
    if app := find_app():
        _register_tasks(app)
    if app or is_in_settings(URL_SETTINGS[:1]):  # Without an app, pgbroker_worker then refuses to start.
        worker_event.connect(_on_worker_event)


def _check(**_: Any) -> list[CheckMessage]:
    return _check_celery() if list_apps() or is_in_settings() else []


def _check_beat(**_: Any) -> list[CheckMessage]:
    return _check_late_entries() if get_settings().celery_beat else []


def _on_cancelled(jobs: list[Any], using: str, **_: Any) -> None:
    if find_app():
        _revoke_cancelled(jobs, using)


def _on_redrive_requested(jobs: list[Any], using: str, **_: Any) -> Any:
    return _find_revoked(jobs, using) if find_app() else {}


def _on_redriven(jobs: list[Any], using: str, **_: Any) -> None:
    if find_app():
        _forget_results(jobs, using)


def _on_names_declared(using: str, **_: Any) -> None:
    if list_apps():
        _declare_default_name(using)


def _on_migrated(using: str, **_: Any) -> None:
    if list_apps():
        _convert_old_tasks(using)


def _on_task_names_wanted(**_: Any) -> Any:
    return _list_task_names() if list_all_apps() or is_in_settings() else []


def _on_parameters_wanted(task: str, only_certain: bool, **_: Any) -> Any:
    return _list_parameters(task, only_certain=only_certain)


def _on_beat_call_wanted(schedule: str, **_: Any) -> Any:
    return _find_beat_call(schedule) if registry.find("pgbroker.celery_beat") else None


def _on_beat_init(**_: Any) -> None:
    if get_settings().celery_beat:
        raise SystemExit(  # Celery would log any other exception and continue.
            "PGBROKER['CELERY_BEAT'] is set, so `celery beat` would send each periodic task a second time. Stop "
            "running beat, or remove the setting."
        )


def _on_configured(sender: Any, **_: Any) -> None:
    if uses_pgbroker(sender):
        _guard_results(sender)
        _watch_reprs(sender)


def _on_worker_init(sender: Any, **_: Any) -> None:
    if not hasattr(sender, "consumer_cls"):  # pgbroker_worker sends this signal too.
        return
    is_consumer = is_pgbroker_url(sender.app.conf.broker_read_url)
    # Celery's main process can use the database at any time, for example to send the errback of a lost task.
    if hasattr(os, "fork") and (is_consumer or uses_pgbroker(sender.app) or get_settings().celery_record):
        _protect_forks()
    if is_consumer:
        _add_step(sender)
        return
    if uses_pgbroker(sender.app):
        _prepare_celery_worker(sender)
    if get_settings().celery_record:
        _add_recording_step(sender)
    elif uses_pgbroker(sender.app):
        _connect_receivers()  # For hidden arguments. The steps above do this when they start.
