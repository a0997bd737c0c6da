"""A job that is described and not stored yet: what callbacks and larger plans are made of. Made by ``JobType.s()``."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, ClassVar

from asgiref.sync import sync_to_async

from django_pgbroker.domain.errors import show_value
from django_pgbroker.domain.options import NO_OPTIONS, JobOptions
from django_pgbroker.operations.enqueue import store_job
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.registry import JobType


class Chainable:
    """A step of a workflow: ``a | b`` is ``chain(a, b)``."""

    #: Set by ``operations.canvas``, which knows chains and is built upon signatures.
    make_chain: ClassVar[Callable[[Any, Any], Any]]

    def __or__(self, other: object) -> Any:
        """A ``Chain`` of this step and the next one.

        Raises:
            InvalidOption: the next one is no step.
        """
        return Chainable.make_chain(self, other)

    if not TYPE_CHECKING:  # or type checkers would let every name pass

        def __getattr__(self, name: str) -> Any:
            hint = "; write .enqueue()" if name in ("delay", "apply_async") else ""
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}{hint}")


@dataclass(frozen=True)
class Signature(Chainable):
    """One job to be.

    Args:
        job_type: what runs.
        arguments: of the handler by name, checked against it.
        options: of the job.
        using: alias of the database; by default ``PGBROKER["DATABASE"]``.
    """

    job_type: JobType
    arguments: Mapping[str, object]
    options: JobOptions = NO_OPTIONS
    using: str | None = None

    def using_options(self, **changes: Any) -> "Signature":
        """The same job with other options.

        Args:
            changes: members of ``JobOptions``; the others stay.

        Raises:
            InvalidOption: options that contradict each other.
            TypeError: an option that does not exist.
        """
        return replace(self, options=replace(self.options, **changes))

    def enqueue(self) -> JobHandle:
        """Store the job; every call stores another one. Raises as ``operations.enqueue.enqueue`` does."""
        return store_job(self.job_type, self.arguments, self.options, self.using)

    async def aenqueue(self) -> JobHandle:
        """``enqueue`` for async code."""
        return await sync_to_async(self.enqueue, thread_sensitive=True)()


def show_step(value: object) -> str:
    """What was given instead of a signature, and what to write."""
    if isinstance(value, JobType):
        return f"the job type {value.name!r} itself; write {value.handler.__name__}.s(...)"
    job_type = getattr(value, "job_type", None)
    if isinstance(job_type, JobType) and not isinstance(value, Signature):
        return f"the job type {job_type.name!r} with options; write {job_type.handler.__name__}.using(...).s(...)"
    if isinstance(value, Chainable) and not isinstance(value, Signature):
        return f"a {type(value).__name__.lower()}"
    return show_value(value)
