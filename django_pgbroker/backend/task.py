"""The class that ``@task`` creates, and the link between a task and its job type."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from importlib import import_module
from typing import Any

from django_pgbroker.backend.arguments import TaskParameters
from django_pgbroker.backend.framework import AnyTask
from django_pgbroker.registry import registry

_DJANGO_FIELDS = frozenset(each.name for each in fields(AnyTask))


@dataclass(frozen=True, init=False)
class PgBrokerTask(AnyTask):
    """A task that keeps the extra keyword arguments of ``@task`` as options for ``@job``."""

    job_options: Mapping[str, Any] = field(compare=False, kw_only=True)

    def __init__(self, *, job_options: Mapping[str, Any] | None = None, **kwargs: Any) -> None:
        standard = {name: kwargs.pop(name) for name in _DJANGO_FIELDS & kwargs.keys()}
        object.__setattr__(self, "job_options", {**(job_options or {}), **kwargs})
        super().__init__(**standard)

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle by name, because job options can hold lambdas."""
        changes = {name: getattr(self, name) for name in _DJANGO_FIELDS - {"func"}}
        return _unpickle, (self.func.__module__, job_type_name(self), changes)


@dataclass(frozen=True)
class Declaration:
    """A registered task. The handler of its job type holds it as ``task_declaration``.

    Attributes:
        alias: The backend that registered it.
        options: Its options for ``@job``, including those from the settings.
    """

    task: AnyTask
    parameters: TaskParameters
    alias: str
    options: Mapping[str, Any]

    def copy_task(self, changes: Mapping[str, Any]) -> AnyTask:
        """Like ``Task.using()`` without validation, so that stored tasks outlive a change to ``QUEUES``."""
        if all(getattr(self.task, name) == value for name, value in changes.items()):
            return self.task
        task = object.__new__(type(self.task))
        for each in fields(task):
            object.__setattr__(task, each.name, changes.get(each.name, getattr(self.task, each.name)))
        return task


def job_type_name(task: AnyTask) -> str:
    """Return the task's dotted path, with code points in place of non-ASCII characters."""
    path = task.module_path
    return path if path.isascii() else re.sub(r"[^\x00-\x7f]", lambda match: f"u{ord(match[0]):04x}:", path)


def find_declaration(name: str) -> Declaration | None:
    """Return the task of a job type, or ``None`` for an unknown or plain job type. Never imports anything."""
    job_type = registry.find(name)
    return getattr(job_type.handler, "task_declaration", None) if job_type else None


def list_declarations() -> list[Declaration]:
    return [found for job_type in registry.all() if (found := find_declaration(job_type.name))]


def _unpickle(module: str, name: str, changes: Mapping[str, Any]) -> AnyTask:
    import_module(module)
    declaration = find_declaration(name)
    if declaration is None:
        raise ValueError(f"Cannot unpickle task {name!r} because it is not declared for PgBrokerBackend.")
    return declaration.copy_task(changes)
