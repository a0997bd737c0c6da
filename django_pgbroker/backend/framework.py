"""Import the Tasks framework from Django 6, or from the ``django-tasks`` backport on Django 5.2.

Some packages import the backport on Django 6 too. Their tasks become Django's tasks through ``task_class``, but they
connect to the backport's signals and catch its exceptions.
"""

import json
import logging
import sys
from collections.abc import Mapping, Sequence
from functools import cache
from types import FunctionType
from typing import TYPE_CHECKING, Any
from weakref import ReferenceType

import django
from django.conf import settings
from django.utils.log import RequireDebugTrue
from django.utils.module_loading import import_string

from django_pgbroker.telemetry import find_handlers

if TYPE_CHECKING or django.VERSION >= (6, 0):
    from django.tasks import signals, task_backends
    from django.tasks.backends.base import BaseTaskBackend
    from django.tasks.base import DEFAULT_TASK_QUEUE_NAME, Task, TaskContext, TaskError, TaskResult, TaskResultStatus
    from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
    from django.utils.json import normalize_json
else:
    try:
        # Importing checks registers them, so the backport doesn't have to be in INSTALLED_APPS.
        from django_tasks import checks, signals, task_backends  # noqa: F401
        from django_tasks.backends.base import BaseTaskBackend
        from django_tasks.base import (
            DEFAULT_TASK_QUEUE_NAME,
            Task,
            TaskContext,
            TaskError,
            TaskResult,
            TaskResultStatus,
        )
        from django_tasks.exceptions import InvalidTaskError as InvalidTask
        from django_tasks.exceptions import TaskResultDoesNotExist
        from django_tasks.utils import normalize_json
    except ImportError as error:
        raise ImportError(
            "On Django 5.2, PgBrokerBackend requires django-tasks 0.12 or later. Run 'pip install django-tasks'."
        ) from error

if TYPE_CHECKING:
    AnyTask = Task[..., Any]
    AnyResult = TaskResult[..., Any]
else:
    AnyTask, AnyResult = Task, TaskResult

__all__ = [
    "DEFAULT_TASK_QUEUE_NAME",
    "LOGGERS",
    "AnyResult",
    "AnyTask",
    "BaseTaskBackend",
    "InvalidTask",
    "TaskContext",
    "TaskError",
    "TaskResultStatus",
    "has_receivers",
    "is_logged",
    "missing_result",
    "send_signal",
    "task_classes",
    "to_json_arguments",
    "to_json_types",
]

#: The receivers in these modules read only the ``id``, ``status`` and ``task.module_path`` of a result.
_LOGGING_MODULES = ("django.tasks.signals", "django_tasks.signals")

#: The Tasks framework and its backport log each task here.
LOGGERS = [logging.getLogger(name) for name in ("django.tasks", "django_tasks")]

_import_backend = cache(import_string)


def to_json_types(value: object) -> Any:
    """Return a value as it is after a JSON round trip. Raises Django's own errors for unsupported values."""
    return None if value is None else json.loads(json.dumps(normalize_json(value)))


def to_json_arguments(args: Sequence[Any], kwargs: Mapping[str, Any]) -> tuple[list[Any], dict[str, Any]]:
    """Apply ``to_json_types()`` to a call. Integers and ASCII strings need no conversion."""
    for value in (*args, *kwargs, *kwargs.values()):
        if not (type(value) is int or (type(value) is str and value.isascii())):
            return tuple(to_json_types([args, kwargs]))
    return [*args], {**kwargs}


def send_signal(name: str, result: AnyResult) -> None:
    """Send a task signal, unless it would have no effect. Django logs exceptions from receivers."""
    if not (result.status == TaskResultStatus.FAILED or has_receivers(name) or is_logged()):
        return
    # Not task_backends[alias], which creates a backend in each new context, and so for each job.
    sender = _import_backend(task_backends.settings[result.backend]["BACKEND"])
    for signal in _with_backport(getattr(signals, name), "signals", name):
        signal.send_robust(sender, task_result=result)


def has_receivers(name: str) -> bool:
    """Return whether a task signal has any receiver besides the framework's own, which only logs."""
    for signal in _with_backport(getattr(signals, name), "signals", name):
        for _, reference, *_ in signal.receivers:
            receiver = reference() if isinstance(reference, ReferenceType) else reference
            if receiver is not None and getattr(receiver, "__module__", None) not in _LOGGING_MODULES:
                return True
    return False


def is_logged() -> bool:
    """Return whether anything would see the framework's INFO and DEBUG records.

    With Django's default logging and ``DEBUG`` off, they are created and then dropped, which costs more than a job.
    """
    # Error trackers and monitoring agents replace this method to read records without a handler.
    method = logging.Logger.callHandlers
    if type(method) is not FunctionType or method.__globals__ is not vars(logging):
        return True
    for logger in LOGGERS:
        for handler in find_handlers(logger) if logger.isEnabledFor(logging.INFO) else ():
            if handler.level <= logging.INFO and (RequireDebugTrue not in map(type, handler.filters) or settings.DEBUG):
                return True
    return False


def missing_result(message: str) -> Exception:
    """Return a ``TaskResultDoesNotExist`` that users of Django and of the backport can both catch."""
    return _combine(_with_backport(TaskResultDoesNotExist, "exceptions", "TaskResultDoesNotExist"))(message)


def task_classes() -> tuple[type, ...]:
    return _with_backport(Task, "base", "Task")


def _with_backport[T](own: T, module: str, name: str) -> tuple[T, ...]:
    other = getattr(sys.modules.get(f"django_tasks.{module}"), name, own)
    return (own,) if other is own else (own, other)


@cache
def _combine(classes: tuple[type[Exception], ...]) -> type[Exception]:
    return classes[0] if len(classes) == 1 else type(classes[0].__name__, classes, {})
