"""Ask the project's Celery app what a stored task doesn't say. Without the app, nothing is known."""

from typing import Any

from django_pgbroker.domain.celery_arguments import Call
from django_pgbroker.runtime.lifecycle import beat_call_wanted, task_names_wanted, task_parameters_wanted


def list_task_names() -> list[str]:
    """Return the tasks whose parameters are known. This imports the task modules."""
    replies: list[Any] = task_names_wanted.send(None)
    return [name for _, names in replies for name in names]


def find_parameters(task: str, *, only_certain: bool = False) -> tuple[str, ...]:
    """Return the names of a task's positional parameters. This imports the task modules.

    With ``only_certain``, the names end at the first position that a decorator may change.
    """
    replies: list[Any] = task_parameters_wanted.send(None, task=task, only_certain=only_certain)
    return next((names for _, names in replies), ())


def find_beat_call(schedule: str) -> Call | None:
    """Return the call that a schedule of ``beat_schedule`` sends. Its arguments are only in the code."""
    replies: list[Any] = beat_call_wanted.send(None, schedule=schedule)
    return next((call for _, call in replies), None)
