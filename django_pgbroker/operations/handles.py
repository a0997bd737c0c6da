"""``JobHandle``, which ``enqueue()`` returns: a job's status, progress and result."""

import asyncio
import math
import time
from collections.abc import Callable, Generator
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, Generic, cast

from asgiref.sync import sync_to_async
from django.core.exceptions import SynchronousOnlyOperation
from django.db import DatabaseError, InterfaceError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.celery_hints import HANDLE_ATTRIBUTE_HINTS, make_getattr
from django_pgbroker.domain.errors import (
    CannotWait,
    JobFailed,
    JobNotFinished,
    JobNotFound,
    ResultNotStored,
    WaitTimeout,
)
from django_pgbroker.domain.progress import Progress
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.validation import Duration, read_duration, read_handle_id, split_result_id
from django_pgbroker.domain.workflows.dependencies import TargetKind
from django_pgbroker.operations.actors import ActorLike
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.enqueue.forwarded_jobs import find_forwarding_job
from django_pgbroker.registry import registry
from django_pgbroker.store.errors import wrap_database_error
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.job_queries import FoundJob, find_job, find_progress, inspect_visibility

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    from django_pgbroker.operations.actions.jobs_by_id import CancelResult

    # The default keeps a bare ``JobHandle`` valid in annotations. Python 3.12 doesn't support it at run time.
    Result_co = TypeVar("Result_co", covariant=True, default=Any)
else:
    from typing import TypeVar

    Result_co = TypeVar("Result_co", covariant=True)

_MIN_POLL_SECONDS = 0.005
_MAX_POLL_SECONDS = 0.5


@dataclass(frozen=True, slots=True)
class JobHandle(Generic[Result_co]):  # noqa: UP046
    """A reference to a job, returned by `enqueue()`.

    Each method queries the database. To get a handle later, store its `id` and call
    `JobHandle(id)`. It also accepts the ID of a Django task's result.

    Attributes:
        id: The job's ID.
        using: The database alias. Defaults to the database that issued the ID.
        is_duplicate: Whether the enqueue returned an existing job instead of creating one. Comparisons ignore it.

    Examples:
        ```python
        job_id = build_report.enqueue(month="2026-01").id

        handle = JobHandle(job_id)
        if handle.status() is JobState.COMPLETED:
            report = handle.result()
        ```
    """

    #: The kind of dependency that the handle becomes in ``depends_on``.
    dependency_kind: ClassVar[TargetKind] = TargetKind.JOB

    id: int
    using: str = ""
    is_duplicate: bool = field(default=False, compare=False, repr=False)

    if not TYPE_CHECKING:
        __getattr__ = make_getattr(HANDLE_ATTRIBUTE_HINTS)

    def __post_init__(self) -> None:
        given: object = self.id
        if isinstance(given, str) and all(parts := split_result_id(given)):
            object.__setattr__(self, "id", parts[0])
        if not self.using:
            object.__setattr__(self, "using", get_settings().database_of_id(self.id))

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

    def result(self) -> Result_co:
        """Return the handler's return value. This does not wait for the job to finish.

        Raises:
            JobNotFinished: The job is still waiting or running.
            JobFailed: The job is dead, cancelled or expired.
            ResultNotStored: The job completed, but its result was not stored.
            JobNotFound: The job does not exist.
        """
        found = self._follow(with_large_result=True)[1]
        if not found.state.is_finished:
            raise JobNotFinished(
                f"Job {self.id} is {found.state.label} and has no result yet. Try again when it has finished."
            )
        if found.state is not JobState.COMPLETED:
            raise JobFailed(self.id, found.state.label, found.error_class, found.error_message or found.reason)
        if found.result is not None:
            return cast("Result_co", registry.load_result(found.result))
        if found.reason:
            raise ResultNotStored(
                f"Job {self.id} completed, but its result is unavailable ({found.reason.removesuffix('.')})."
            )
        if _keeps_no_result(found.job_type):
            raise ResultNotStored(
                f"Job {self.id} completed, but job type {found.job_type!r} is declared with store_result=False."
            )
        return cast("Result_co", None)

    def wait(self, timeout: Duration | None = None) -> Result_co:
        """Wait until the job has finished, including its retries, and return its result.

        Raises the same exceptions as `result()` for a finished job.

        Args:
            timeout: The maximum wait, as a timedelta or seconds. By default, there is no limit.

        Raises:
            WaitTimeout: The job did not finish in time. This is a subclass of `TimeoutError`.
            CannotWait: The job is not committed yet, or your transaction can't see changes by workers.

        Examples:
            ```python
            total = add.enqueue(1, 2).wait(timeout=5)
            ```
        """
        started = time.monotonic()
        while pause := self._poll(started, timeout):
            time.sleep(pause)
        return self.result()

    async def wait_async(self, timeout: Duration | None = None) -> Result_co:
        """Async version of `wait()`. `await handle` is the same without a timeout."""
        started = time.monotonic()
        while pause := await sync_to_async(self._poll)(started, timeout):
            await asyncio.sleep(pause)
        return await self.aresult()

    def __await__(self) -> Generator[Any, None, Result_co]:
        return self.wait_async().__await__()

    def _poll(self, started: float, timeout: Duration | None) -> float | None:
        """Return the time until the next poll, or ``None`` if the job has finished."""
        limit = math.inf if timeout is None else read_duration("timeout", timeout)
        handle, found = self._follow()
        state = found.state
        if state.is_finished:
            return None
        is_uncommitted, isolation = handle._query(inspect_visibility)
        if is_uncommitted:
            raise CannotWait(
                f"Job {self.id} is not committed yet, so no worker can run it. Call wait() after the "
                "transaction.atomic() block. With ATOMIC_REQUESTS, use @transaction.non_atomic_requests. In a "
                "TestCase, call django_pgbroker.testing.run_jobs() first."
            )
        if isolation in ("repeatable read", "serializable"):
            raise CannotWait(
                f"A {isolation.upper()} transaction would never see job {self.id} finish. Call wait() outside it."
            )
        waited = time.monotonic() - started
        if waited >= limit:
            hint = "Check that a worker serves its queue" if state is JobState.PENDING else "Call wait() again"
            raise WaitTimeout(
                f"Job {self.id} is still {state.label} after {limit:g}s. {hint}, or use a longer timeout."
            )
        return min(max(waited / 5, _MIN_POLL_SECONDS), _MAX_POLL_SECONDS, limit - waited)

    def progress(self) -> Progress | None:
        """Return the progress that the handler last reported with `ctx.progress()`, or `None` if there is none.

        Raises:
            JobNotFound: The job does not exist.
        """
        progress = self._query(find_progress)
        if progress is None and (handle := self._follow()[0]) is not self:
            return handle.progress()
        return progress

    async def aprogress(self) -> Progress | None:
        """Async version of `progress()`."""
        return await sync_to_async(self.progress, thread_sensitive=True)()

    def cancel(self, *, actor: ActorLike = "application", reason: str | None = None) -> "CancelResult":
        """Cancel the job. Pass a user as `actor` to check their permissions. See `cancel_job()`."""
        from django_pgbroker.operations.actions.jobs_by_id import cancel_job  # noqa: PLC0415

        return cancel_job(self.id, actor=actor, reason=reason, using=self.using)

    async def acancel(self, *, actor: ActorLike = "application", reason: str | None = None) -> "CancelResult":
        """Async version of `cancel()`."""
        return await sync_to_async(self.cancel, thread_sensitive=True)(actor=actor, reason=reason)

    async def astatus(self) -> JobState:
        """Async version of `status()`."""
        return await sync_to_async(self.status, thread_sensitive=True)()

    async def aresult(self) -> Result_co:
        """Async version of `result()`."""
        return await sync_to_async(self.result, thread_sensitive=True)()

    def _query[T](self, read: Callable[[CallerGateway, int], T]) -> T:
        try:
            return read(open_caller_gateway(self.using), read_handle_id("Job", self.id))
        except SynchronousOnlyOperation as error:
            raise SynchronousOnlyOperation(
                f"{error} In async code, use 'await handle.astatus()', aresult(), aprogress() or wait_async()."
            ) from error
        except (DatabaseError, InterfaceError) as error:
            raise wrap_database_error(error, f"look up job {self.id}") from error

    def _find(self) -> FoundJob:
        return self._follow()[1]

    def _follow(self, *, with_large_result: bool = False) -> tuple["JobHandle[Any]", FoundJob]:
        """Return the job and its handle, which differs from this one if the job was forwarded to another database."""
        found = self._query(partial(find_job, with_large_result=with_large_result))
        if found is None:
            raise JobNotFound(
                f"Job {self.id} does not exist in database {self.using!r}. It was never committed, has been deleted "
                "by retention, or has succeeded with keep='failures' or 'none'."
            )
        forwarding = self._query(partial(find_forwarding_job, found=found))
        if forwarding is None:
            return self, found
        if real_id := self._query(lambda *_: forwarding.find_real_id()):
            return JobHandle(real_id, forwarding.target)._follow(with_large_result=with_large_result)
        real = forwarding.describe_real_job()
        return self, replace(found, state=real.state, job_type=real.job_type)


@registry.tolerating_import_errors()
def _keeps_no_result(name: str) -> bool:
    return name in registry.names() and not registry.get(name).store_result
