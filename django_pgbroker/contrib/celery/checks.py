"""Checks for a Celery app that uses ``pgbroker://``.

The system checks run before ``migrate`` and while Celery's worker loads, so they must not import task modules or read
``app.tasks``, which finalizes the app. ``pgbroker_worker`` reports its own limitations when it starts.
"""

import sys
from collections.abc import Iterator
from importlib import import_module
from importlib.util import find_spec
from typing import Any

import celery
from celery import signals
from celery.app.amqp import Queues
from celery.app.defaults import DEFAULTS
from celery.app.utils import detect_settings
from celery.utils.collections import force_mapping
from django.conf import settings
from django.core.checks import CheckMessage, Error
from django.core.checks import Warning as CheckWarning
from django.utils.module_loading import module_has_submodule
from kombu.common import Broadcast

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery import beat
from django_pgbroker.contrib.celery.app import (
    SCHEME,
    URL_SETTINGS,
    is_in_settings,
    is_pgbroker_url,
    list_all_apps,
    list_apps,
)
from django_pgbroker.contrib.celery.internals import list_receivers, list_task_names
from django_pgbroker.contrib.celery.job_types import has_own_strategy, uses_child_processes
from django_pgbroker.contrib.celery.priorities import UNKNOWN_ORDER, advise_order, read_order
from django_pgbroker.contrib.celery.setting_names import find_unread, spell
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.registry import registry

#: The major and minor version of the newest Celery that the tests run on.
NEWEST_TESTED = (5, 7)

#: Celery's settings that ``pgbroker_worker`` ignores, with their replacements.
_WORKER_SETTINGS = {
    "task_acks_on_failure": "A failed task becomes a dead letter.",
    "task_acks_on_failure_or_timeout": "A failed task becomes a dead letter.",
    "task_acks_on_timeout": "A task that times out becomes a dead letter.",
    "task_reject_on_worker_lost": "A task with acks_late always runs again after a crash.",
    "worker_autoscaler": "Use --processes, or scale on the metrics.",
    "worker_cancel_long_running_tasks_on_connection_loss": "A task is stopped when its lease expires.",
    "worker_concurrency": "Use --child-processes, or --concurrency for threads.",
    "worker_consumer": "There is no Celery consumer.",
    "worker_direct": "Give the worker its own queue with --queues.",
    "worker_max_memory_per_child": "Replace child processes regularly with PGBROKER['CHILD_MAX_JOBS'].",
    "worker_max_tasks_per_child": "Use PGBROKER['CHILD_MAX_JOBS'].",
    "worker_prefetch_multiplier": "Only short tasks are prefetched. See PGBROKER['PREFETCH_LIMIT'].",
    "worker_redirect_stdouts_level": "Output from print() isn't logged.",
    "worker_send_task_events": "Use the admin and the metrics.",
    "worker_soft_shutdown_timeout": "Use PGBROKER['DRAIN_SECONDS'].",
    "worker_state_db": "Revocations are stored in the database.",
}

_USE_CELERY_WORKER = "For Celery's behavior, run `celery worker` instead."


def check_celery() -> list[CheckMessage]:
    """Report what won't work with either kind of worker as errors, and what works differently as warnings."""
    package = (settings.SETTINGS_MODULE or "").partition(".")[0]
    if not list_apps() and module_has_submodule(sys.modules.get(package), "celery"):
        import_module(f"{package}.celery")
    if app := next(iter(list_apps()), None):
        conf = app.conf
    elif not list_all_apps():
        conf = detect_settings(force_mapping(settings), prefix="CELERY")  # A task module may create the app.
    else:
        return [_describe_unread_url(list_all_apps()[0].conf)]
    problems = _find_unsupported(conf) + (beat.find_problems(app) if app and get_settings().celery_beat else [])
    errors = [Error(message, hint=hint, id="django_pgbroker.E024") for message, hint in problems]
    ignored = [
        CheckWarning(f"{subject} has no effect with pgbroker://.", hint=hint, id="django_pgbroker.W025")
        for subject, hint in _find_ignored(conf)
    ]
    locks = [CheckWarning(message, hint=hint, id="django_pgbroker.W026") for message, hint in _find_locks(conf)]
    unread = [CheckWarning(message, hint=hint, id="django_pgbroker.W031") for message, hint in find_unread(conf)]
    return [*errors, *ignored, *locks, *unread, *_check_priorities(conf), *_check_version()]


def _describe_unread_url(conf: Any) -> CheckMessage:
    is_error = is_in_settings(URL_SETTINGS[:1])
    given = URL_SETTINGS[0 if is_error else 1]
    right = spell(conf, "broker_write_url" if conf.get("broker_write_url") else "broker_url")
    return (Error if is_error else CheckWarning)(
        f"{given} is 'pgbroker://', but no Celery app has that broker URL. Your app uses {right} instead.",
        hint=f"Remove {given}, and put the URL in {right}. If you meant another app, import its module in your "
        "project's __init__.py, or add it to PGBROKER['JOB_MODULES'].",
        id="django_pgbroker.E024" if is_error else "django_pgbroker.W031",
    )


def check_late_entries() -> list[CheckMessage]:
    """Import the task modules, because they can add periodic tasks. Only ``migrate`` and ``--deploy`` run this."""
    try:
        registry.all()
    except Exception as error:  # A task module may need the database.
        problems = [
            (
                f"The periodic tasks weren't checked, because importing the tasks failed: {error!r}.",
                "Run `migrate` to check them.",
            )
        ]
    else:
        problems = [each for app in list_apps()[:1] for each in beat.find_problems(app)]
    return [CheckWarning(message, hint=hint, id="django_pgbroker.W028") for message, hint in problems]


def _check_priorities(conf: Any) -> Iterator[CheckMessage]:
    """The priority of a task or a call is reported when it is first sent."""
    tables = [each for each in (conf.task_routes, conf.task_annotations) if isinstance(each, dict)]
    is_used = any(isinstance(each, dict) and each.get("priority") for table in tables for each in table.values())
    try:
        if read_order(conf) is None and (is_used or conf.task_default_priority):
            yield CheckWarning(UNKNOWN_ORDER, hint=advise_order(conf), id="django_pgbroker.W029")
    except ConfigurationError as error:
        yield Error(str(error), id="django_pgbroker.E024")


def _check_version() -> Iterator[CheckMessage]:
    if celery.VERSION[:2] > NEWEST_TESTED:
        major, minor = NEWEST_TESTED
        yield CheckWarning(
            f"pgbroker:// uses private parts of Celery, and is tested up to Celery {major}.{minor}. You have "
            f"{celery.__version__}.",
            hint=f"Upgrade django-pgbroker, or install 'celery<{major}.{minor + 1}'. If you have tested your tasks "
            "with this version, add this check's ID to SILENCED_SYSTEM_CHECKS.",
            id="django_pgbroker.W027",
        )


def _find_unsupported(conf: Any) -> list[tuple[str, str]]:
    found = []
    if (backend := str(conf.result_backend).partition(":")[0]) in ("rpc", SCHEME):
        hint = f"Set {spell(conf, 'result_backend')} to Redis, or to 'django-db' with django-celery-results."
        found.append((f"The result backend {backend}:// doesn't work with the broker pgbroker://.", hint))
    if conf.task_protocol != 2:
        hint = f"Remove the setting {spell(conf, 'task_protocol')}."
        found.append(("pgbroker:// doesn't support Celery's task protocol 1.", hint))
    return found


def _uses_other_brokers(conf: Any) -> bool:
    """If so, Celery's settings may be meant for those brokers and their workers."""
    return bool(get_settings().celery_brokers) or not is_pgbroker_url(conf.broker_read_url)


def _find_ignored(conf: Any) -> Iterator[tuple[str, str]]:
    """Of the transport options, report only those that change the order of tasks. The others are harmless."""
    for queue in Queues(conf.task_queues).values():
        if isinstance(queue, Broadcast):
            hint = "Sending a task to it raises an error. Use an ordinary queue."
            yield f"Celery's broadcast queue {queue.alias!r}", hint
    if _uses_other_brokers(conf):
        return
    options, place = conf.broker_transport_options or {}, spell(conf, "broker_transport_options")
    if conf.task_queue_max_priority and "priority_order" not in options:
        yield f"Celery's setting {spell(conf, 'task_queue_max_priority')}", advise_order(conf)
    if "priority_steps" in options and "priority_order" not in options:
        yield f"'priority_steps' in Celery's {place}", advise_order(conf)
    if options.get("queue_order_strategy", "round_robin") != "round_robin":
        hint = "Give urgent queues their own worker, and remove the option."
        yield f"'queue_order_strategy' in Celery's {place}", hint


def _find_locks(conf: Any) -> Iterator[tuple[str, str]]:
    has_backend = conf.get("singleton_backend_url") or conf.get("singleton_backend_class")
    has_redis = has_backend or str(conf.result_backend).startswith("redis://")
    if find_spec("celery_singleton") and not has_redis and is_pgbroker_url(conf.broker_url):
        yield (
            "celery-singleton stores its locks at the broker URL, which is no longer Redis.",
            f"Set Celery's setting {spell(conf, 'singleton_backend_url')} to a Redis URL.",
        )


def check_pgbroker_worker(app: Any) -> list[CheckMessage]:
    """Report what only Celery's own worker supports. The tasks must be imported first."""
    ignored = [
        CheckWarning(f"pgbroker_worker ignores {subject}.", hint=hint, id="django_pgbroker.W025")
        for subject, hint in _find_ignored_by_worker(app)
    ]
    return [*ignored, *_check_worker_init(app)]


def _find_ignored_by_worker(app: Any) -> Iterator[tuple[str, str]]:
    for name, task in sorted(app.tasks.items()):
        if has_own_strategy(task):
            yield f"the custom Strategy of task {name!r}", f"It calls the task directly. {_USE_CELERY_WORKER}"
    for other in list_apps():
        if other is not app and list_task_names(other) - app.tasks.keys():
            hint = f"It only runs the tasks of {app.main!r}. Use @shared_task, or run `celery worker` for each app."
            yield f"the Celery app {other.main!r}", hint
    if _uses_other_brokers(app.conf):
        return
    for name, hint in _WORKER_SETTINGS.items():
        if name in DEFAULTS and app.conf[name] not in (DEFAULTS[name], None):
            yield f"Celery's setting {spell(app.conf, name)}", f"{hint} {_USE_CELERY_WORKER}"
    for step in sorted(filter(_is_from_project, {*app.steps["worker"], *app.steps["consumer"]}), key=str):
        yield f"the bootstep {getattr(step, '__name__', step)}", _USE_CELERY_WORKER


def _check_worker_init(app: Any) -> list[CheckMessage]:
    return [
        CheckWarning(
            f"Tasks can't see the state that {receiver.__module__}.{getattr(receiver, '__qualname__', receiver)} sets "
            "up, because pgbroker_worker spawns its child processes instead of forking them.",
            hint=f"If tasks need that state, connect the receiver to worker_process_init too. {_USE_CELERY_WORKER}",
            id="django_pgbroker.I002",
        )
        for signal in (signals.celeryd_init, signals.worker_init)
        for receiver in filter(_is_from_project, list_receivers(signal))
        if uses_child_processes(app) and receiver not in list_receivers(signals.worker_process_init)
    ]


def _is_from_project(code: object) -> bool:
    return not getattr(code, "__module__", "").startswith(("celery.", "django_pgbroker."))
