"""Follow one job: how it stands and what it answered. Returned by ``enqueue()``."""

import json
from dataclasses import dataclass, field
from typing import Any, ClassVar

from asgiref.sync import sync_to_async
from django.core.exceptions import SynchronousOnlyOperation
from django.db import DatabaseError, InterfaceError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import JobFailed, JobNotFinished, JobNotFound, ResultNotStored
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.workflows.dependencies import TargetKind
from django_pgbroker.operations.cancel import CancelResult, cancel_job
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.registry import registry
from django_pgbroker.store.errors import wrap_database_error
from django_pgbroker.store.lookup import FoundJob, find_job


@dataclass(frozen=True, slots=True)
class JobHandle:
    """A reference to a job, returned by `enqueue()`.

    Each method queries the database. To get a handle later, store its `id` and call
    `JobHandle(id)`.

    Attributes:
        id: The job's ID.
        using: The database alias. Defaults to the `DATABASE` setting.
        is_duplicate: Whether the enqueue returned an existing job instead of creating one. Comparisons ignore it.

    Examples:
        ```python
        job_id = build_report.enqueue(month="2026-01").id

        handle = JobHandle(job_id)
        if handle.status() is JobState.COMPLETED:
            report = handle.result()
        ```
    """

    #: What it stands for in ``depends_on``.
    dependency_kind: ClassVar[TargetKind] = TargetKind.JOB

    id: int
    using: str = field(default_factory=lambda: get_settings().database)
    is_duplicate: bool = field(default=False, compare=False, repr=False)

    def status(self) -> JobState:
        """Return the job's current state.

        Raises:
            JobNotFound: The job does not exist.
        """
        return self._find().state

    def job_type(self) -> str:
        """Return the name of the job's type.

        Raises:
            JobNotFound: The job does not exist.
        """
        return self._find().job_type

    def result(self) -> Any:
        """Return the handler's return value. This does not wait for the job to finish.

        Raises:
            JobNotFinished: The job is still waiting or running.
            JobFailed: The job is dead, cancelled or expired.
            ResultNotStored: The job completed, but its result was not stored.
            JobNotFound: The job does not exist.
        """
        found = self._find()
        if not found.state.is_finished:
            raise JobNotFinished(
                f"Job {self.id} is {found.state.label} and has no result yet. Try again when it has finished."
            )
        if found.state is not JobState.COMPLETED:
            raise JobFailed(self.id, found.state.label, found.error_class, found.error_message or found.reason)
        if found.result is not None:
            return json.loads(found.result)
        if found.reason:
            raise ResultNotStored(
                f"Job {self.id} completed, but its result is unavailable ({found.reason.removesuffix('.')})."
            )
        if _keeps_no_result(found.job_type):
            raise ResultNotStored(
                f"Job {self.id} completed, but job type {found.job_type!r} is declared with store_result=False."
            )
        return None

    def cancel(self, *, actor: str, reason: str | None = None) -> CancelResult:
        """Cancel the job. See `cancel_job()`."""
        return cancel_job(self.id, actor=actor, reason=reason, using=self.using)

    async def acancel(self, *, actor: str, reason: str | None = None) -> CancelResult:
        """Async version of `cancel()`."""
        return await sync_to_async(self.cancel, thread_sensitive=True)(actor=actor, reason=reason)

    async def astatus(self) -> JobState:
        """Async version of `status()`."""
        return await sync_to_async(self.status, thread_sensitive=True)()

    async def aresult(self) -> Any:
        """Async version of `result()`."""
        return await sync_to_async(self.result, thread_sensitive=True)()

    def _find(self) -> FoundJob:
        try:
            found = find_job(open_caller_gateway(self.using), self.id)
        except SynchronousOnlyOperation as error:
            raise SynchronousOnlyOperation(
                f"{error} In async code, use 'await handle.astatus()' or 'await handle.aresult()'."
            ) from error
        except (DatabaseError, InterfaceError) as error:
            raise wrap_database_error(error, f"look up job {self.id}") from error
        if found is None:
            raise JobNotFound(
                f"Job {self.id} does not exist in database {self.using!r}. It was never committed or has been deleted "
                "by retention."
            )
        return found


def _keeps_no_result(name: str) -> bool:
    return name in registry.names() and not registry.get(name).store_result
