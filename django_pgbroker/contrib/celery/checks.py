"""System checks for a Celery app that uses ``pgbroker://``."""

from typing import Any

from celery import signals
from celery.app.defaults import DEFAULTS
from django.core.checks import CheckMessage, Error, Info
from django.core.checks import Warning as CheckWarning
from kombu.common import Broadcast

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery import beat
from django_pgbroker.contrib.celery.app import SCHEME, get_app, is_pgbroker_url, list_apps
from django_pgbroker.contrib.celery.job_types import uses_child_processes
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.registry import registry

_NO_EVENTS = "There are no events. Use the admin and the metrics."

#: Celery's settings that have no effect, with their replacements. Those of a broker's connection aren't listed.
_IGNORED = {
    "broker_transport_options": "Leases replace visibility_timeout, and a higher priority always runs first.",
    "task_acks_on_failure": "A failed task becomes a dead letter.",
    "task_acks_on_failure_or_timeout": "A failed task becomes a dead letter.",
    "task_acks_on_timeout": "A task that times out becomes a dead letter.",
    "task_queue_max_priority": "Every queue has priorities, up to 100.",
    "task_reject_on_worker_lost": "A task with acks_late always runs again after a crash.",
    "task_send_sent_event": _NO_EVENTS,
    "worker_autoscaler": "Use --processes, or scale on the metrics.",
    "worker_cancel_long_running_tasks_on_connection_loss": "A task is stopped when its lease expires.",
    "worker_concurrency": "Use --child-processes, or --concurrency for threads.",
    "worker_consumer": "There is no Celery consumer.",
    "worker_direct": "Give the worker its own queue with --queues.",
    "worker_max_memory_per_child": "Replace child processes regularly with PGBROKER['CHILD_MAX_JOBS'].",
    "worker_max_tasks_per_child": "Use PGBROKER['CHILD_MAX_JOBS'].",
    "worker_prefetch_multiplier": "Only short tasks are prefetched. See PGBROKER['PREFETCH_LIMIT'].",
    "worker_redirect_stdouts_level": "Output from print() isn't logged.",
    "worker_send_task_events": _NO_EVENTS,
    "worker_soft_shutdown_timeout": "Use PGBROKER['DRAIN_SECONDS'].",
    "worker_state_db": "Revocations are stored in the database.",
}


def check_celery() -> list[CheckMessage]:
    """Report what won't work as errors, and what is ignored as warnings."""
    try:
        app = get_app()
    except ConfigurationError as error:
        return [Error(str(error), id="django_pgbroker.E024")]
    registry.all()  # Task modules can connect signals and add bootsteps.
    errors = [Error(message, hint=hint, id="django_pgbroker.E024") for message, hint in _find_unsupported(app)]
    ignored = [
        CheckWarning(f"{subject} has no effect with pgbroker://.", hint=hint, id="django_pgbroker.W025")
        for subject, hint in _find_ignored(app)
    ]
    return [*errors, *ignored, *_check_worker_init(app)]


def _find_unsupported(app: Any) -> list[tuple[str, str]]:
    found = []
    if (backend := str(app.conf.result_backend).partition(":")[0]) in ("rpc", SCHEME):
        hint = "Set result_backend to Redis, or to 'django-db' with django-celery-results."
        found.append((f"The result backend {backend}:// doesn't work with the broker pgbroker://.", hint))
    if app.conf.task_protocol != 2:
        found.append(("pgbroker:// doesn't support Celery's task protocol 1.", "Remove the setting task_protocol."))
    if get_settings().celery_beat:
        found += beat.find_problems(app)
    return found


def _find_ignored(app: Any) -> list[tuple[str, str]]:
    found = [
        (f"Celery's setting {name}", hint)
        for name, hint in _IGNORED.items()
        if name in DEFAULTS and app.conf[name] not in (DEFAULTS[name], None, {})
    ]
    found += [
        (f"Celery's bootstep {getattr(step, '__name__', step)}", "Move its code to a worker_process_init receiver.")
        for part in ("worker", "consumer")
        for step in sorted(app.steps[part], key=str)
    ]
    if get_settings().celery_brokers or not is_pgbroker_url(app.conf.broker_read_url):
        found = []  # They apply to the other brokers and their workers.
    found += [
        (f"Celery's broadcast queue {queue.alias!r}", "Sending a task to it raises an error. Use an ordinary queue.")
        for queue in app.amqp.queues.values()
        if isinstance(queue, Broadcast)
    ]
    found += [
        (f"The Celery app {other.main!r}", f"Workers only run the tasks of {app.main!r}. Use @shared_task.")
        for other in list_apps()
        if other is not app and other._tasks.keys() - app.tasks.keys()
    ]
    return found


def _check_worker_init(app: Any) -> list[CheckMessage]:
    receivers = [
        receiver
        for signal in (signals.celeryd_init, signals.worker_init)
        for receiver in signal._live_receivers(None)
        if not getattr(receiver, "__module__", "").startswith("celery.")
    ]
    return [
        Info(
            "Tasks can't see the state that this receiver of worker_init or celeryd_init sets up, because child "
            "processes are spawned instead of forked.",
            hint="If tasks need that state, connect the receiver to worker_process_init too.",
            obj=f"{receiver.__module__}.{getattr(receiver, '__qualname__', receiver)}",
            id="django_pgbroker.I002",
        )
        for receiver in receivers
        if uses_child_processes(app) and receiver not in signals.worker_process_init._live_receivers(None)
    ]
