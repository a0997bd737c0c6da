"""Name the positional parameters of a task, also of one that is recorded from another broker."""

import inspect
from collections.abc import Iterable
from contextlib import suppress
from itertools import takewhile
from typing import Any

from django_pgbroker.contrib.celery.app import find_app, get_app, list_all_apps
from django_pgbroker.contrib.celery.job_types import import_tasks
from django_pgbroker.contrib.celery.names import job_type_name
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


def describe_task(job_type: str) -> list[inspect.Parameter]:
    """Return the parameters of the task with this job type. It takes any keyword if this process doesn't have it."""
    tasks = (task for name, task in get_app().tasks.items() if job_type_name(name) == job_type)
    return (
        _describe(task) if (task := next(tasks, None)) else [inspect.Parameter("kwargs", inspect.Parameter.VAR_KEYWORD)]
    )


def _list_certain(task: Any) -> list[str]:
    return _list_positional(_describe(task))


def _describe(task: Any) -> list[inspect.Parameter]:
    """Celery keeps the task's function in ``__wrapped__``, without the wrapper that ``autoretry_for`` adds.

    A decorator can change the positions, so the parameters behind one only count as keywords.
    """
    run = getattr(task, "__wrapped__", task.run)
    parameters, is_wrapped = find_parameters(getattr(run, "__func__", run))
    if inspect.ismethod(run) and _list_positional(parameters):
        del parameters[0]
    return [
        each.replace(kind=each.KEYWORD_ONLY) if is_wrapped and each.kind <= each.POSITIONAL_OR_KEYWORD else each
        for each in parameters
    ]


def _list_positional(parameters: Iterable[inspect.Parameter]) -> list[str]:
    return [each.name for each in parameters if each.kind <= each.POSITIONAL_OR_KEYWORD]
