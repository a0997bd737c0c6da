"""The API of a running job: the ``ctx`` argument, ``ctx.logger`` and ``current_job()``."""

import json
import logging
import time
from collections.abc import Awaitable, Callable, Mapping, MutableMapping
from contextlib import nullcontext, suppress
from contextvars import ContextVar
from datetime import UTC, datetime
from functools import cached_property
from typing import TYPE_CHECKING, Any, SupportsFloat, cast

from asgiref.sync import sync_to_async
from django.core.exceptions import SynchronousOnlyOperation

from django_pgbroker import telemetry
from django_pgbroker.domain.failures.tracebacks import summarize_error
from django_pgbroker.domain.internal_headers import without_internal_headers
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.progress import make_progress
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.redaction import Secrets, active_secrets
from django_pgbroker.domain.schedules.occurrence_header import JobOccurrence, read_occurrence
from django_pgbroker.domain.stops import JobStopped, StopKind
from django_pgbroker.domain.text import bounded_str, is_cheap_to_print
from django_pgbroker.domain.workflows.parent_results import ParentResults
from django_pgbroker.runtime.redaction import redact_fields, redacting
from django_pgbroker.worker.handlers.link import JobLink
from django_pgbroker.worker.handlers.log_capture import LOGGER_PREFIX, JobLogOnly, LogTarget, log_target
from django_pgbroker.worker.handlers.parent_results import read_parent_results, read_signals
from django_pgbroker.worker.handlers.step_failures import start_flow
from django_pgbroker.worker.handlers.steps import Step, StepStore

if TYPE_CHECKING:
    from django_pgbroker.operations.workflows.additions import Additions

_is_formatting = ContextVar("pgbroker_is_formatting", default=False)


class JobContext:
    """The running job. A handler receives it by declaring a `ctx` parameter.

    Attributes:
        id (int): The job's ID. It is the same for every attempt.
        job_type (str): The name of the job type.
        queue (str): The queue that the job was claimed from.
        tenant (str): The job's tenant.
        attempt (int): The current attempt, starting at 1.
        max_attempts (int): The maximum number of attempts.
        lease_token (int): The fencing token of this claim. A later claim has a larger token.
        correlation_id (str | None): The correlation ID that the job was enqueued with.

    Examples:
        ```python
        @job("shop.charge")
        def charge(ctx: JobContext, order_id: int) -> None:
            ctx.logger.info("Attempt %s of %s", ctx.attempt, ctx.max_attempts)
            gateway.charge(order_id, idempotency_key=ctx.idempotency_key)
        ```
    """

    def __init__(
        self,
        claim: ClaimedJob,
        job_type: str,
        queue: str,
        tenant: str,
        *,
        link: JobLink,
        make_step_store: Callable[[ClaimedJob], StepStore],
        database: str,
        worker_id: int | None = None,
        log_target: LogTarget | None = None,
    ) -> None:
        self.id = claim.id
        self.job_type = job_type
        self.queue = queue
        self.tenant = tenant
        self.attempt = claim.attempt
        self.max_attempts = claim.max_attempts
        self.lease_token = claim.lease_token
        self.correlation_id = claim.correlation_id
        self._claim = claim
        self._link = link
        self._make_step_store = make_step_store
        self._database = database
        self._worker_id = worker_id
        self._begun_at = time.monotonic()
        # For threads that the handler starts, which don't inherit context variables.
        self._secrets = active_secrets.get()
        self._log_target = log_target
        start_flow()

    @property
    def deadline_at(self) -> datetime | None:
        """The `deadline` that the job was enqueued with, or `None`."""
        return None if self._claim.deadline_at is None else datetime.fromtimestamp(self._claim.deadline_at, UTC)

    @cached_property
    def deadline(self) -> datetime | None:
        """The time at which this attempt reaches its timeout or `deadline_at`, by the database's clock."""
        return self._link.deadline_of(self._claim, time.monotonic() - self._begun_at)

    @cached_property
    def headers(self) -> dict[str, Any]:
        """The headers that the job was enqueued with."""
        return without_internal_headers(json.loads(self._claim.headers)) if self._claim.headers else {}

    @cached_property
    def occurrence(self) -> JobOccurrence | None:
        """The schedule occurrence that created this job, or `None` if no schedule created it."""
        return read_occurrence(self._claim.headers)

    @cached_property
    def _step_store(self) -> StepStore:
        store = self._make_step_store(self._claim)
        store.about, store.secrets = JobIdentity(*self.log_fields.values()), self._secrets
        return store

    @cached_property
    def results(self) -> ParentResults:
        """The results of the job's dependencies, in the order of `depends_on`. Loaded on first access.

        Raises:
            TooManyResults: There are more than 10,000 results.
            ResultNotStored: You read a result that could not be stored, or none of the results could be.
        """
        return self._read(read_parent_results, "aresults")

    async def aresults(self) -> ParentResults:
        """Return `results` in an async handler."""
        if "results" not in self.__dict__:
            self.__dict__["results"] = await sync_to_async(read_parent_results)(self._database, self.id)
        return self.results

    @cached_property
    def signals(self) -> Mapping[str, Any]:
        """The payloads of the signals that the job waited for, by signal name. Loaded on first access."""
        return self._read(read_signals, "asignals")

    async def asignals(self) -> Mapping[str, Any]:
        """Return `signals` in an async handler."""
        if "signals" not in self.__dict__:
            self.__dict__["signals"] = await sync_to_async(read_signals)(self._database, self.id)
        return self.signals

    def _read[T](self, read: Callable[[str, int], T], async_name: str) -> T:
        try:
            return read(self._database, self.id)
        except SynchronousOnlyOperation as error:
            raise SynchronousOnlyOperation(f"{error} In an async handler, use `await ctx.{async_name}()`.") from error

    def add(self, *steps: Any) -> None:
        """Add jobs, chains, groups or chords to this job's run group, which then waits for them too.

        Each step starts when this job completes, as if it followed it in a chain. Inside `transaction.atomic()`, the
        steps are stored only if the transaction commits.

        A step is skipped if this job has added one with the same job types and arguments in an earlier attempt, or
        before its last `save_cursor()`. Inside a `step()`, only what that step has added counts.

        If you have caught a step's exception, this saves the failure, as starting another step does.

        Args:
            *steps: Signatures, chains, groups or chords, or a single iterable of them.

        Raises:
            InvalidOption: The job is not in a run group, or a step is invalid. See `enqueue()` for other exceptions.
            JobStopped: The job is cancelled or has lost its lease.

        Examples:
            ```python
            ctx.add(read_page.s(page.pk) | embed.s(page.pk) for page in pages)
            ```
        """
        try:
            self._step_store.save_failures(self._step_store.failures.find_handled())  # The steps may be a refund.
            self._additions.add(steps, self._step_store.position)
        except SynchronousOnlyOperation as error:
            raise SynchronousOnlyOperation(f"{error} In an async handler, use `await ctx.aadd()`.") from error

    async def aadd(self, *steps: Any) -> None:
        """Asynchronous version of `add()`."""
        await sync_to_async(self.add)(*steps)

    @cached_property
    def _additions(self) -> "Additions":
        from django_pgbroker.operations.workflows.additions import Additions  # noqa: PLC0415

        return Additions(self._claim, self.tenant, self._database)

    @property
    def idempotency_key(self) -> str:
        """A string that is the same for every attempt of this job. Pass it to APIs that deduplicate requests.

        A job that gets the same ID after a restore, or in another installation, has a different key.
        """
        suffix = self._claim.key_suffix
        return f"pgbroker-job-{self.id}" if suffix is None else f"pgbroker-job-{self.id}-{suffix:x}"

    @cached_property
    def logger(self) -> logging.LoggerAdapter[logging.Logger]:
        """A logger named `django_pgbroker.jobs.<job type>` that writes to the job's log and adds `log_fields`."""
        return JobLogger(self.job_type, self.log_fields, self._secrets, self._log_target)

    @property
    def log_fields(self) -> dict[str, Any]:
        """The job's ID, job type, queue, tenant, attempt, worker and correlation ID, as fields for log records."""
        return JobIdentity(
            self.id, self.job_type, self.queue, self.tenant, self.attempt, self._worker_id, self.correlation_id
        )._asdict()

    def should_stop(self) -> bool:
        """Return whether the handler should stop. Runs no query.

        This is true when the job is cancelled or has timed out, the worker is shutting down, or the lease is lost or
        about to expire.
        """
        return self._link.find_stop(self.lease_token) is not None

    def raise_if_stopped(self) -> None:
        """Raise `JobStopped` if the handler should stop.

        If the worker is shutting down, the job returns to its queue and the attempt is not counted. Otherwise the job
        is recorded as cancelled or timed out.
        """
        if stop := self._link.find_stop(self.lease_token):
            raise JobStopped(stop)

    def heartbeat(self) -> None:
        """Report that the handler is still working. Only needed with `heartbeat_timeout`. Runs no query."""
        self._link.beat(self.lease_token)

    # -------------------------------------------------------------------------------------------- long jobs

    def progress(self, done: SupportsFloat | None, total: SupportsFloat | None = None, stage: object = None) -> None:
        """Report the job's progress. This also counts as a heartbeat.

        Call it as often as you like. The worker saves progress at most once per second.

        Args:
            done: The number of units finished. `None`, NaN and negative numbers count as 0.
            total: The total number of units, if known. 0 means 100%. A negative or infinite total is unknown.
            stage: A description of the current stage. It is converted to a string and cut to 200 characters.

        Raises:
            InvalidOption: `done` or `total` is not a number.
            JobStopped: The job is cancelled or has timed out. Not raised when the worker is shutting down.
        """
        if stage is not None and self._secrets:
            stage = self._secrets.redact(stage if isinstance(stage, str) else bounded_str(stage))
        self._link.report_progress(self.id, self.lease_token, make_progress(done, total, stage))
        self._link.beat(self.lease_token)
        stop = self._link.find_stop(self.lease_token)
        if stop and stop.kind in (StopKind.CANCELLED, StopKind.TIMED_OUT):
            raise JobStopped(stop)

    def step(self, name: str) -> Step:
        """Return a context manager for a step whose result is saved across retries and restarts.

        A step that raises runs again in the next attempt, unless the handler goes on to another step, such as a
        refund, a fallback or a step in `finally`. Later attempts then get the same exception without running the step.

        Inside `transaction.atomic()`, the step is saved only if the transaction commits. In an async handler, use
        `async with`.

        Args:
            name: 1 to 200 printable characters. Each name can be used once per attempt.

        Raises:
            InvalidName: The name is invalid.
            InvalidOption: The step was already entered in this attempt.
            JobStopped: The handler should stop (on entry) or has lost its lease (on exit).

        Examples:
            ```python
            with ctx.step("download") as step:
                if step.is_new:
                    step.result = download(url)
            convert(step.result)
            ```
        """
        return Step(self._step_store, name)

    def run_step[**P, T](self, name: str, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Call `function(*args, **kwargs)` as a `step()` and return its result.

        If an earlier attempt finished the step, return the saved result without calling the function. If that result
        could not be stored, return an object that raises `ResultNotStored` when you use it.
        """
        with self.step(name) as step:
            if step.is_new:
                step.result = function(*args, **kwargs)
        return cast("T", step._result)

    async def arun_step[**P, T](
        self, name: str, function: Callable[P, Awaitable[T]], *args: P.args, **kwargs: P.kwargs
    ) -> T:
        """Asynchronous version of `run_step()`, for a coroutine function."""
        async with self.step(name) as step:
            if step.is_new:
                step.result = await function(*args, **kwargs)
        return cast("T", step._result)

    @property
    def cursor(self) -> Any:
        """The last value passed to `save_cursor()` in any attempt, or `None`.

        Raises:
            ResultNotStored: An earlier attempt saved a value that could not be stored.
        """
        self._step_store.read()
        return self._step_store.cursor

    async def acursor(self) -> Any:
        """Return `cursor` in an async handler."""
        await self._step_store.aread()
        return self._step_store.cursor

    def save_cursor(self, value: Any) -> None:
        """Save the position of a long loop so that the next attempt can resume from it.

        Inside `transaction.atomic()`, the cursor is saved only if the transaction commits. A worker shutdown doesn't
        raise `JobStopped` there, because that would roll back the save. Call `raise_if_stopped()` after the block.

        Args:
            value: The position, as any value that could be an argument.

        Raises:
            JobStopped: The handler should stop. Raised after the cursor is saved.
        """
        self._step_store.save_cursor(value)

    async def asave_cursor(self, value: Any) -> None:
        """Asynchronous version of `save_cursor()`."""
        await sync_to_async(self._step_store.save_cursor)(value)


#: Holds a function, so that a context is only created for jobs that use it.
running_job: ContextVar[Callable[[], JobContext] | None] = ContextVar("pgbroker_running_job", default=None)


def current_job() -> JobContext | None:
    """Return the `JobContext` of the running job, or `None` outside a handler."""
    get = running_job.get()
    return get() if get else None


def _bound(value: object) -> object:
    return value if type(value) in (str, int, float) or is_cheap_to_print(value) else bounded_str(value)


class JobLogger(logging.LoggerAdapter[logging.Logger]):
    """Add the job's IDs to ``record.fields``, and save records from INFO, whatever the logger's level is."""

    def __init__(
        self, job_type: str, fields: dict[str, Any], secrets: Secrets | None = None, target: LogTarget | None = None
    ) -> None:
        super().__init__(telemetry.get_logger(f"{LOGGER_PREFIX}{job_type}"), {"fields": fields})
        self._fields = fields
        self._secrets = secrets
        self._target = target

    def isEnabledFor(self, level: int) -> bool:  # noqa: N802
        return (level >= logging.INFO and self._target is not None) or self.logger.isEnabledFor(level)

    def log(self, level: int, msg: object, *args: object, **kwargs: Any) -> None:
        if not self.isEnabledFor(level):
            return
        kwargs["stacklevel"] = kwargs.get("stacklevel", 1) + 1
        with nullcontext() if self._secrets is None else redacting(self._secrets):
            if self._target is not None and not _is_formatting.get():  # Otherwise, an argument's __str__() is logging.
                self._save(level, msg, args, dict(kwargs))
            if self.logger.isEnabledFor(level):
                token = log_target.set(None)  # The project's JobLogHandler would save the record again.
                try:
                    super().log(level, msg, *args, **kwargs)
                finally:
                    log_target.reset(token)

    def _save(self, level: int, msg: object, args: tuple[object, ...], kwargs: dict[str, Any]) -> None:
        """A call that the project's levels turn off must not fail or hang the job."""
        logger, formatting, target = (
            JobLogOnly(self.logger.name),
            _is_formatting.set(True),
            log_target.set(self._target),
        )
        try:
            kwargs["stacklevel"] += 1
            logger.log(level, *map(_bound, (msg, *args)), **self.process(msg, kwargs)[1])
        except Exception as error:
            with suppress(Exception):  # A filter can fail on this record too.
                logger.log(level, "Could not log a message: %s", summarize_error(error))
        finally:
            log_target.reset(target)
            _is_formatting.reset(formatting)

    def process(self, msg: Any, kwargs: MutableMapping[str, Any]) -> tuple[Any, MutableMapping[str, Any]]:
        extra = kwargs.get("extra") or {}
        if self._secrets:
            extra = redact_fields(dict(extra))
        kwargs["extra"] = {"event": None, **extra, "fields": {**self._fields, **extra.get("fields", {})}}
        return msg, kwargs
