"""The object that ``@job`` returns, and its methods for enqueueing."""

# ruff: noqa: PLC0415

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import TYPE_CHECKING, Any, Unpack

from asgiref.sync import sync_to_async
from django.utils.module_loading import import_string

from django_pgbroker.domain.arguments import MISSING
from django_pgbroker.domain.celery_hints import JOB_TYPE_ATTRIBUTE_HINTS, make_getattr
from django_pgbroker.domain.errors import InvalidArguments, InvalidOption
from django_pgbroker.domain.options import (
    NO_OPTIONS,
    OPTION_NAMES,
    EnqueueOptions,
    JobOptions,
    describe_unknown_job_option,
)
from django_pgbroker.domain.validation import Duration
from django_pgbroker.registry import JobType

# Every process imports this module for ``@job``, so the code that enqueues is imported on first use.
if TYPE_CHECKING:
    from django_pgbroker.operations.handles import JobHandle
    from django_pgbroker.operations.signatures import Signature


@dataclass(frozen=True)
class Producer[**P, R]:
    """A job type with options applied, as returned by `using()`. You can reuse it for any number of jobs."""

    job_type: JobType
    options: JobOptions = NO_OPTIONS
    alias: str | None = None

    if not TYPE_CHECKING:
        __getattr__ = make_getattr(JOB_TYPE_ATTRIBUTE_HINTS)

    def using(self, *, using: str | None = None, **options: Unpack[EnqueueOptions]) -> "Producer[P, R]":
        """Return a copy with additional options, which override the ones already set.

        Args:
            using: The database alias.
            **options: Any options of `enqueue()`.
        """
        from django_pgbroker.domain.workflows.dependencies import read_links

        for option in options.keys() - OPTION_NAMES:
            raise InvalidOption(_describe_misplaced(option))
        merged = JobOptions(**options) if self.options is NO_OPTIONS else replace(self.options, **options)
        read_links(merged)  # Report invalid dependencies here, not at enqueue().
        return Producer(self.job_type, merged, using or self.alias)

    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> "JobHandle[R]":
        """Enqueue a job with these options and the given handler arguments, and return its handle.

        Raises the same exceptions as the `enqueue()` function.
        """
        from django_pgbroker.operations.enqueue.api import store_job

        return store_job(self.job_type, self.job_type.bind(args, kwargs), self.options, self.alias)

    async def aenqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> "JobHandle[R]":
        """Async version of `enqueue()`."""
        return await sync_to_async(self.enqueue, thread_sensitive=True)(*args, **kwargs)

    def enqueue_many(self, arguments: Iterable[Mapping[str, Any]]) -> "list[JobHandle[R]]":
        """Enqueue a job with these options for each dict of handler arguments, and return the handles in order."""
        from django_pgbroker.operations.enqueue.many import enqueue_dicts

        return enqueue_dicts(self.job_type, arguments, self.options, self.alias)

    async def aenqueue_many(self, arguments: Iterable[Mapping[str, Any]]) -> "list[JobHandle[R]]":
        """Async version of `enqueue_many()`."""
        return await sync_to_async(self.enqueue_many, thread_sensitive=True)(arguments)

    def s(self, /, *args: P.args, **kwargs: P.kwargs) -> "Signature[R]":
        """Return a `Signature` with these options and the given handler arguments, without enqueueing a job.

        Raises:
            InvalidArguments: The arguments do not match the handler's signature.
        """
        from django_pgbroker.operations.signatures import Signature

        try:
            return Signature(self.job_type, self.job_type.bind(args, kwargs), self.options, self.alias)
        except InvalidArguments as error:
            if error.reason != MISSING:
                raise
            hint = "Pass it to .s(). Results of earlier steps are not passed as arguments. Read them from ctx.results."
            raise InvalidArguments(error.job_type, error.argument, f"{MISSING} {hint}") from None


class DeclaredJob[**P, R](JobType):
    """A handler decorated with `@job`. Enqueue it, or call it like the original function.

    Attributes:
        name: The name of the job type.
        handler: The undecorated function.
    """

    if not TYPE_CHECKING:
        __getattr__ = make_getattr(JOB_TYPE_ATTRIBUTE_HINTS)

    @property
    def _producer(self) -> Producer[P, R]:
        return Producer(self)

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Call the handler directly in this process, without creating a job."""
        return self.handler(*args, **kwargs)  # type: ignore[no-any-return]

    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> "JobHandle[R]":
        """Enqueue a job and return its handle.

        All arguments are passed to the handler. To set options such as `delay` or `queue`, call `using()` first. The
        job is stored in your current transaction, if there is one. Raises the same exceptions as the `enqueue()`
        function.

        Examples:
            ```python
            handle = send_receipt.enqueue(order_id=42)
            ```
        """
        from django_pgbroker.operations.enqueue.api import store_job

        return store_job(self, self.bind(args, kwargs), NO_OPTIONS, None)

    async def aenqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> "JobHandle[R]":
        """Async version of `enqueue()`."""
        return await self._producer.aenqueue(*args, **kwargs)

    def enqueue_many(self, arguments: Iterable[Mapping[str, Any]]) -> "list[JobHandle[R]]":
        """Enqueue a job for each dict of handler arguments, and return the handles in the same order.

        To set options for all the jobs, call `using()` first. See the `enqueue_many()` function for details.

        Examples:
            ```python
            send_receipt.enqueue_many({"order_id": pk} for pk in order_ids)
            ```
        """
        return self._producer.enqueue_many(arguments)

    async def aenqueue_many(self, arguments: Iterable[Mapping[str, Any]]) -> "list[JobHandle[R]]":
        """Async version of `enqueue_many()`."""
        return await self._producer.aenqueue_many(arguments)

    def s(self, /, *args: P.args, **kwargs: P.kwargs) -> "Signature[R]":
        """Return a `Signature` with the given handler arguments, without enqueueing a job.

        Use signatures as steps of `chain()`, `group()` and `chord()`, and as run group callbacks.

        Raises:
            InvalidArguments: The arguments do not match the handler's signature.
        """
        return self._producer.s(*args, **kwargs)

    def using(self, *, using: str | None = None, **options: Unpack[EnqueueOptions]) -> Producer[P, R]:
        """Set options for a job and return an object with the `enqueue()`, `enqueue_many()` and `s()` methods.

        The options are the same as those of the `enqueue()` function.

        Raises:
            InvalidOption: An option is unknown, or two options conflict.

        Examples:
            ```python
            send_receipt.using(queue="emails", delay=timedelta(minutes=5)).enqueue(order_id=42)
            ```
        """
        return self._producer.using(using=using, **options)

    def delay(self, /, *args: P.args, **kwargs: P.kwargs) -> "JobHandle[R]":
        """The same as `enqueue()`, for code written for Celery."""
        return self.enqueue(*args, **kwargs)

    def apply_async(
        self,
        args: Sequence[Any] | None = None,
        kwargs: Mapping[str, Any] | None = None,
        *,
        countdown: Duration | None = None,
        eta: datetime | None = None,
        **options: Unpack[EnqueueOptions],
    ) -> "JobHandle[R]":
        """The same as `using(delay=countdown, run_at=eta, **options).enqueue(*args, **kwargs)`, for Celery code."""
        if not isinstance(args, list | tuple | None) or not isinstance(kwargs, Mapping | None):
            raise InvalidArguments(
                self.name, "", "apply_async() takes a list of positional arguments and a dict of keyword arguments."
            )
        producer: Producer[..., R] = self.using(delay=countdown, run_at=eta).using(**options)
        return producer.enqueue(*(args or ()), **(kwargs or {}))


def _describe_misplaced(option: str) -> str:
    """Return the error message for a keyword that ``using()`` does not accept."""
    if option == "on_failure":
        return (
            "'on_failure' is not an option of a single job. To handle a failed dependency, use "
            "depends_on=Dependency(other, on_failure=...). To call a function when the job fails, use "
            "@job(on_failure=...)."
        )
    if option in import_string("django_pgbroker.operations.job_types.DECLARED_OPTIONS"):
        return f"{option!r} is an option of the job type, not of a single job. Use @job({option}=...)."
    return describe_unknown_job_option(option, "to enqueue()")
