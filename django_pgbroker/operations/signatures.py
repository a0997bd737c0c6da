"""Signatures: jobs that have their arguments and options but are not enqueued yet. Workflows are built from them."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Generic

from asgiref.sync import sync_to_async

from django_pgbroker.domain.celery_hints import STEP_ATTRIBUTE_HINTS, make_getattr
from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.options import NO_OPTIONS, EnqueueOptions, JobOptions, describe_unknown
from django_pgbroker.lazy import lazy_function
from django_pgbroker.operations.enqueue.api import store_job
from django_pgbroker.operations.handles import JobHandle, Result_co
from django_pgbroker.registry import JobType
from django_pgbroker.runtime.hidden_arguments import hide_arguments

# A dotted path, because that module imports this one.
_join_steps = lazy_function("django_pgbroker.operations.workflows.canvas.join_steps")


class Chainable:
    """A step of a workflow: ``a | b`` is ``chain(a, b)``."""

    #: The number of steps, including this one, and the levels of steps below it.
    _size = 1
    _depth = 0

    @staticmethod
    def make_chain(first: Any, then: Any) -> Any:
        return _join_steps(first, then)

    def __or__(self, other: object) -> Any:
        """Return a `Chain` of this step and the next one. `a | b` is the same as `chain(a, b)`."""
        return Chainable.make_chain(self, other)

    if not TYPE_CHECKING:
        __getattr__ = make_getattr(STEP_ATTRIBUTE_HINTS)


@dataclass(frozen=True)
class Signature(Chainable, Generic[Result_co]):  # noqa: UP046
    """A job that has not been enqueued yet. Create one with `handler.s(...)`.

    Use signatures as steps of `chain()`, `group()` and `chord()`, and as run group callbacks.

    Attributes:
        job_type: The job type.
        arguments: The handler's arguments by name.
        options: The job's options.
        using: The database alias. Defaults to the `DATABASE` setting.
    """

    job_type: JobType
    arguments: Mapping[str, object]
    options: JobOptions = NO_OPTIONS
    using: str | None = None

    def __repr__(self) -> str:
        arguments = hide_arguments(self.arguments, self.job_type.sensitive)
        return (
            f"Signature(job_type={self.job_type!r}, arguments={arguments!r}, options={self.options!r}, "
            f"using={self.using!r})"
        )

    def using_options(self, **changes: Any) -> "Signature[Result_co]":
        """Return a copy of this signature with some options replaced.

        Args:
            **changes: Any options of `enqueue()` except `using`.

        Raises:
            InvalidOption: Two options conflict.
            TypeError: An option is unknown.
        """
        for option in changes.keys() - EnqueueOptions.__annotations__:
            raise TypeError(describe_unknown(option, EnqueueOptions.__annotations__))
        return replace(self, options=replace(self.options, **changes))

    def enqueue(self) -> JobHandle[Result_co]:
        """Enqueue the job and return its handle. Each call is a separate enqueue.

        Raises the same exceptions as the `enqueue()` function.
        """
        return store_job(self.job_type, self.arguments, self.options, self.using)

    async def aenqueue(self) -> JobHandle[Result_co]:
        """Async version of `enqueue()`."""
        return await sync_to_async(self.enqueue, thread_sensitive=True)()


def reject_deduplication(step: object, role: str) -> None:
    """Raise ``InvalidOption`` if a part of a workflow could be a duplicate, which would leave a gap in the workflow."""
    if isinstance(step, Signature) and (step.job_type.deduplication or step.options.idempotency_key is not None):
        raise InvalidOption(
            f"Job type {step.job_type.name!r} cannot be {role} while it uses unique, debounce or idempotency_key. "
            "Use a job that enqueues it instead."
        )


def show_step(value: object) -> str:
    """Describe a value that was passed instead of a signature, with a hint for the error message."""
    if isinstance(value, JobType):
        return f"job type {value.name!r} (use {value.handler.__name__}.s(...) instead)"
    job_type = getattr(value, "job_type", None)
    if isinstance(job_type, JobType) and not isinstance(value, Signature):
        return f"job type {job_type.name!r} with options (use {job_type.handler.__name__}.using(...).s(...) instead)"
    if isinstance(value, Chainable) and not isinstance(value, Signature):
        return f"a {type(value).__name__.lower()}"
    return show_value(value)
