"""``PgBrokerBackend``, which validates and enqueues Django tasks and returns their results."""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from fnmatch import fnmatchcase
from typing import Any

from django.apps import apps
from django.core import checks
from django.db import transaction

from django_pgbroker.backend.framework import (
    AnyResult,
    AnyTask,
    BaseTaskBackend,
    InvalidTask,
    TaskResultStatus,
    send_signal,
    to_json_arguments,
)
from django_pgbroker.backend.registration import defines_task, register_task, skipped_modules, warn_if_undiscovered
from django_pgbroker.backend.results import (
    PgBrokerTaskResult,
    find_result,
    format_result_id,
    make_result,
    set_return_value,
    to_project_time,
    write_header,
)
from django_pgbroker.backend.settings import broker_queue, read_job_options
from django_pgbroker.backend.task import PgBrokerTask, job_type_name, list_declarations
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError, InvalidName, ResultNotStored, show_value
from django_pgbroker.domain.names import check_queue_name, suggest
from django_pgbroker.domain.options import NO_OPTIONS, JobOptions
from django_pgbroker.operations.enqueue.pipeline import run_pipeline
from django_pgbroker.operations.enqueue.prepare import prepare_job
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.queries.job_history import read_enqueue_time, read_history
from django_pgbroker.registry import registry
from django_pgbroker.runtime.discovery import find_undiscovered


class PgBrokerBackend(BaseTaskBackend):
    """Run the tasks of Django's Tasks framework as jobs on `pgbroker_worker`.

    Examples:
        ```python
        TASKS = {"default": {"BACKEND": "django_pgbroker.backend.PgBrokerBackend"}}
        ```
    """

    #: Identifies this class and its subclasses to modules that cannot import it.
    uses_pgbroker = True
    task_class = PgBrokerTask
    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        if isinstance(queues := params.get("QUEUES"), str):
            raise ConfigurationError(f"TASKS[{alias!r}]['QUEUES'] must be a list, such as [{queues!r}].")
        super().__init__(alias, params)
        self._job_options = read_job_options(alias, self.options, is_subclass=type(self) is not PgBrokerBackend)

    def validate_task(self, task: AnyTask) -> None:
        """Validate a task and register its job type. Django calls this when the task is declared."""
        if not isinstance(task.run_after, datetime | None):
            raise InvalidTask(
                f"run_after must be a datetime, got {show_value(task.run_after)}. For a delay, use "
                "timezone.now() + timedelta(...)."
            )
        if not isinstance(task.priority, int | float):
            raise InvalidTask(f"The priority of a task must be an integer, got {show_value(task.priority)}.")
        try:
            super().validate_task(task)
        except InvalidTask as error:
            if self.queues and task.queue_name not in self.queues:
                error.add_note(f"Add {task.queue_name!r} to TASKS[{self.alias!r}]['QUEUES'].")
            raise
        register_task(task, self.alias)

    def enqueue(self, task: AnyTask, args: Sequence[Any], kwargs: Mapping[str, Any]) -> AnyResult:  # type: ignore[override]
        """Enqueue a task in your current transaction, if there is one."""
        if (settings := get_settings()).inline:
            # Without a transaction, the task would run before task_enqueued is sent.
            with transaction.atomic(settings.database):
                return self._enqueue(task, args, kwargs)
        return self._enqueue(task, args, kwargs)

    def _enqueue(self, task: AnyTask, args: Sequence[Any], kwargs: Mapping[str, Any]) -> AnyResult:
        self.validate_task(task)
        job_type = registry.get(job_type_name(task))
        declaration = job_type.handler.task_declaration  # type: ignore[attr-defined]
        plain_args, plain_kwargs = to_json_arguments(args, kwargs)
        arguments, positional = declaration.parameters.pack(plain_args, plain_kwargs)
        if job_type.sensitive and args and hasattr(task.func, "__wrapped__"):
            raise TypeError(
                f"Task {task.module_path!r} has sensitive arguments and a decorator, which could change their "
                "positions. Pass all arguments by keyword."
            )
        options, headers = _read_options(task, declaration.task), write_header(task, self.alias, positional)
        job = prepare_job(job_type, arguments, options, None, own_headers=headers)
        stored = run_pipeline([job._replace(needs_time=True)], is_project_call=True)
        handle: JobHandle = JobHandle(stored.ids[0], job.using, bool(stored.duplicates))
        warn_if_undiscovered(task)
        if handle.is_duplicate and (original := read_history(handle)):
            return make_result(handle, original)
        result = PgBrokerTaskResult(
            task=task,
            id=format_result_id(handle.id, job.headers),
            # A duplicate's original has been deleted here, so it succeeded: failures are kept unless discarded.
            status=TaskResultStatus.SUCCESSFUL if handle.is_duplicate else TaskResultStatus.READY,
            enqueued_at=to_project_time(stored.created_at or read_enqueue_time(handle)),
            started_at=None,
            last_attempted_at=None,
            finished_at=None,
            args=plain_args,
            kwargs=plain_kwargs,
            backend=self.alias,
            errors=[],
            worker_ids=[],
        )
        if handle.is_duplicate:
            error = ResultNotStored(f"Task result {handle.id} has been deleted by retention or the keep option.")
            set_return_value(result, error)
        else:
            send_signal("task_enqueued", result)
        return result

    def get_result(self, result_id: str) -> AnyResult:
        """Return a task's result. Raises `TaskResultDoesNotExist` for any ID that doesn't belong to a task."""
        return find_result(str(result_id))

    @registry.without_loading()
    def check(self, **kwargs: Any) -> list[checks.CheckMessage]:
        """Return the system check messages for this entry of `TASKS`."""
        if not apps.is_installed("django_pgbroker"):
            message = f"TASKS[{self.alias!r}] uses PgBrokerBackend, but its app is not installed."
            return [checks.Error(message, hint="Add 'django_pgbroker' to INSTALLED_APPS.", id="django_pgbroker.E006")]
        return [*self._check_queues(), *self._check_patterns(), *self._check_discovery(), *_check_modules()]

    def _check_queues(self) -> Iterator[checks.CheckMessage]:
        place, declared = f"TASKS[{self.alias!r}]['QUEUES']", get_settings().queues
        for name in sorted(map(str, self.queues)):
            try:
                check_queue_name(name)
            except InvalidName as error:
                yield checks.Error(str(error), hint=f"Fix {place}.", id="django_pgbroker.E007")
            else:
                if declared is not None and broker_queue(name) not in declared:
                    yield checks.Error(
                        f"The queue {name!r} in {place} is not declared in PGBROKER['QUEUES'].",
                        hint="Add it to PGBROKER['QUEUES'].",
                        id="django_pgbroker.E007",
                    )

    def _check_patterns(self) -> Iterator[checks.CheckMessage]:
        paths = [each.task.module_path for each in list_declarations()]
        for pattern in self._job_options:
            if not any(fnmatchcase(path, pattern) for path in paths):
                yield checks.Warning(
                    f"{pattern!r} in TASKS[{self.alias!r}]['OPTIONS']['JOB_OPTIONS'] doesn't match any task.",
                    hint=f"{suggest(pattern, paths)} Tasks outside tasks.py need PGBROKER['JOB_MODULES'].".strip(),
                    id="django_pgbroker.W007",
                )

    def _check_discovery(self) -> Iterator[checks.CheckMessage]:
        for module in sorted(set(find_undiscovered(defines_task))) if self.alias == "default" else ():
            yield checks.Warning(
                "This module defines tasks but is not imported at startup, so workers may not run them.",
                hint="Move them to the app's tasks.py, or set PGBROKER['JOB_MODULES'] to "
                f"{[*get_settings().job_modules, module]}.",
                obj=module,
                id="django_pgbroker.W009",
            )


def _check_modules() -> Iterator[checks.CheckMessage]:
    for module, error in skipped_modules.items():
        yield checks.Warning(
            f"{module} cannot be imported, so its tasks won't run: {error}.",
            hint="Fix the import. If the module is for a task queue that you don't use, add this check's ID to "
            "SILENCED_SYSTEM_CHECKS.",
            id="django_pgbroker.W008",
        )


def _read_options(task: AnyTask, declared: AnyTask) -> JobOptions:
    run_at = task.run_after
    # As for jobs, ROUTES overrides the declared queue, and using() overrides ROUTES.
    queue = None if task.queue_name == declared.queue_name else broker_queue(str(task.queue_name))
    if queue is None and run_at is None and task.priority == declared.priority:
        return NO_OPTIONS
    return JobOptions(queue=queue, priority=int(task.priority), run_at=run_at)
