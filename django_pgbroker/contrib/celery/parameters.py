"""Name the positional parameters of a task, also of one that is recorded from another broker."""

import inspect
from collections.abc import Iterable
from contextlib import suppress
from itertools import takewhile
from typing import Any

from django_pgbroker.contrib.celery.app import find_app, list_all_apps
from django_pgbroker.contrib.celery.job_types import import_tasks
from django_pgbroker.domain.wrappers import find_parameters, inspect_signature


def list_task_names() -> list[str]:
    """If a task module can't be imported, return the tasks that have been."""
    with suppress(Exception):
        for app in _list_apps():
            import_tasks(app)
    return [name for app in list_all_apps() for name in app.tasks]


def _list_apps() -> list[Any]:
    return list(dict.fromkeys(filter(None, [find_app(), *list_all_apps()])))


def list_parameters(task_name: str, *, only_certain: bool = False) -> tuple[str, ...]:
    """``send_task()`` can name a task that this project doesn't have, whose parameters are unknown.

    With ``only_certain``, the names end at the first position that a decorator may change.
    """
    for app in _list_apps():
        if task_name not in app.tasks:
            import_tasks(app)
        if task := app.tasks.get(task_name):
            declared = _list_positional(inspect_signature(task.run).parameters.values())
            pairs = zip(declared, _list_certain(task) if only_certain else declared, strict=False)
            return tuple(name for name, _ in takewhile(lambda pair: pair[0] == pair[1], pairs))
    return ()


def _list_certain(task: Any) -> list[str]:
    """Celery keeps the task's function in ``__wrapped__``, without the wrapper that ``autoretry_for`` adds."""
    run = getattr(task, "__wrapped__", task.run)
    parameters, is_wrapped = find_parameters(getattr(run, "__func__", run))
    return [] if is_wrapped else _list_positional(parameters)[inspect.ismethod(run) :]


def _list_positional(parameters: Iterable[inspect.Parameter]) -> list[str]:
    return [each.name for each in parameters if each.kind <= each.POSITIONAL_OR_KEYWORD]
