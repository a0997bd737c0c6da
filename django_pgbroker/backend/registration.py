"""Find tasks and register them as job types."""

import re
import sys
import threading
from contextlib import suppress
from dataclasses import replace
from importlib import import_module
from inspect import unwrap
from types import ModuleType

from django.apps import apps
from django.conf import settings
from django.utils.module_loading import module_has_submodule

from django_pgbroker import telemetry
from django_pgbroker.backend.arguments import TaskParameters
from django_pgbroker.backend.framework import DEFAULT_TASK_QUEUE_NAME, AnyTask, InvalidTask, task_classes
from django_pgbroker.backend.handler import make_handler, report_failure
from django_pgbroker.backend.settings import broker_backends, configured_options
from django_pgbroker.backend.task import Declaration, find_declaration, job_type_name
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.operations.job_types import job
from django_pgbroker.registry import registry
from django_pgbroker.signals import job_cancelled, job_dead

_UNSUPPORTED = {
    "name": "A task is named by its dotted path. Use aliases to keep a previous path working.",
    "queue": "Use @task(queue_name=...) or PGBROKER['ROUTES'].",
    "priority": "Use @task(priority=...) or .using(priority=...).",
    "bind": "Use @task(takes_context=True).",
    "chunk": "Use @job for chunked handlers.",
    "chunk_wait": "Use @job for chunked handlers.",
    "arguments": "Use @job for chunked handlers.",
}

_IMPORTS_FRAMEWORK = re.compile(rb"\bdjango(?:[._]| import )tasks\b")
_DEFINES_TASK = re.compile(rb"^@(?:[\w.]*tasks\.)?task\b(?!\([^)]*\bbackend=)", re.MULTILINE)

_lock = threading.RLock()

#: Set if the project started with this backend, rather than selecting it with ``override_settings()``.
_discovered = threading.Event()

#: The paths of tasks that were registered after startup and have not been warned about.
_late: set[str] = set()

#: The error of each ``tasks`` module that needs a missing package. A system check reports them.
skipped_modules: dict[str, str] = {}


def discover_tasks() -> None:
    """Import the ``tasks`` module of each installed app, if ``TASKS`` uses this backend."""
    aliases = list(broker_backends())
    if not aliases:
        return
    for app in apps.get_app_configs():
        if app.module and module_has_submodule(app.module, "tasks"):
            try:
                import_module(f"{app.name}.tasks")
            except ModuleNotFoundError as error:  # Some apps ship a tasks.py for optional use with Celery.
                skipped_modules[f"{app.name}.tasks"] = str(error)
    if len(aliases) < len(settings.TASKS):
        # This backend doesn't see other backends' tasks being declared, but using(backend=...) can send them here.
        for task in _list_imported_tasks():
            with suppress(InvalidTask):  # Raised again if the task is ever sent here.
                register_task(task, aliases[0])
    _discovered.set()


def _list_imported_tasks() -> list[AnyTask]:
    # Not isinstance(), which would evaluate lazy objects.
    classes = task_classes()
    modules = [each for each in list(sys.modules.values()) if type(each) is ModuleType]
    return [value for module in modules for value in list(vars(module).values()) if issubclass(type(value), classes)]


def register_task(task: AnyTask, alias: str) -> Declaration:
    """Register a task's job type, unless it is up to date. Raises ``InvalidTask``."""
    options = {**configured_options(task.module_path), **getattr(task, "job_options", {})}
    with _lock:
        known = find_declaration(job_type_name(task))
        if known is not None and known.task is task and known.options == options:
            return known
        if known is None or unwrap(known.task.func) is not unwrap(task.func):  # New, or its module was reloaded.
            declaration = Declaration(task, TaskParameters(task), alias, options)
        elif _definition(known.task) != _definition(task):
            raise InvalidTask(
                f"Task {task.module_path!r} is declared twice with different decorators or options. Define a separate "
                "function for each task."
            )
        elif known.options != options:  # The settings were overridden.
            declaration = replace(known, options=options)
        else:
            return known
        _register(declaration, replaces=known is not None)
        if known is None and apps.ready and _discovered.is_set():
            _late.add(task.module_path)
        return declaration


def _definition(task: AnyTask) -> tuple[object, ...]:
    return task.func, task.takes_context, getattr(task, "job_options", {})


def _register(declaration: Declaration, *, replaces: bool) -> None:
    task, name = declaration.task, job_type_name(declaration.task)
    for option in declaration.options.keys() & _UNSUPPORTED:
        raise InvalidTask(f"Task {task.module_path!r} cannot have the job option {option!r}. {_UNSUPPORTED[option]}")
    queue = None if task.queue_name == DEFAULT_TASK_QUEUE_NAME else str(task.queue_name)
    try:
        declare = job(name, queue=queue, priority=int(task.priority), **declaration.options)
        if replaces and registry.get(name).name == name:
            for each in (name, *registry.get(name).aliases):
                registry.forget(each)
        declare(make_handler(declaration))
    except PgbrokerError as error:
        raise InvalidTask(str(error)) from None
    job_dead.connect(report_failure)
    job_cancelled.connect(report_failure)


def defines_task(source: bytes) -> bool:
    """Return whether a module's source declares a task for the default backend."""
    return bool(_DEFINES_TASK.search(source) and _IMPORTS_FRAMEWORK.search(source))


def warn_if_undiscovered(task: AnyTask) -> None:
    """Warn once about a task that this process didn't know at startup, because a worker won't either."""
    if task.module_path in _late:
        _late.discard(task.module_path)
        telemetry.warning(
            "task.undiscovered",
            f"Task {task.module_path} is not imported at startup, so workers may not run it. Move it to an app's "
            f"tasks.py, or add {task.func.__module__!r} to PGBROKER['JOB_MODULES'].",
            job_type=job_type_name(task),
        )
