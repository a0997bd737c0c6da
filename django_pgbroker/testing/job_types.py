"""Look up the job type for a job, task or name that is passed to a test helper."""

from typing import Any, Protocol

from django_pgbroker.domain.errors import InvalidOption, UnknownJobType, show_value
from django_pgbroker.registry import JobType, registry


class _Task(Protocol):
    @property
    def module_path(self) -> str: ...


type JobReference = JobType | _Task | str


def find_job_type(job: JobReference) -> JobType:
    """Return the job type. A misspelled name raises ``UnknownJobType``, so a test can't pass by matching nothing."""
    if isinstance(job, JobType):
        return job
    if isinstance(job, str):
        return registry.get(job)
    if (path := getattr(job, "module_path", None)) is None:
        raise InvalidOption(f"Expected a function decorated with @job or @task, or its name, got {show_value(job)}.")
    for job_type in registry.all():
        if (declaration := find_task_declaration(job_type)) and declaration.task.module_path == path:
            return job_type
    raise UnknownJobType(f"Task {path!r} doesn't use PgBrokerBackend. Check the TASKS setting of your tests.")


def find_task_declaration(job_type: JobType) -> Any:
    """Like ``backend.task.find_declaration``, which can't be imported without a Tasks framework."""
    return getattr(job_type.handler, "task_declaration", None)
