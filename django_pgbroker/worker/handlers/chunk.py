"""What a chunked handler gets: several jobs of its type, each to be decided by itself. Made by the executor."""

from collections.abc import Callable
from functools import cached_property
from typing import Any

from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.worker.handlers.context import JobContext


class ChunkJob:
    """One job of a chunk.

    What the handler leaves undecided is completed when it returns, and fails with what it raises.

    Args:
        claim: of the job.
        arguments: what the job type's ``arguments`` made of the stored ones.
        make_context: makes the job's context, if it is asked for.
    """

    def __init__(self, claim: ClaimedJob, arguments: Any, make_context: Callable[[], JobContext]) -> None:
        #: The same over all attempts.
        self.id = claim.id
        #: Counts from 1.
        self.attempt = claim.attempt
        self.max_attempts = claim.max_attempts
        #: As the producer gave it.
        self.correlation_id = claim.correlation_id
        self.arguments = arguments
        self.claim = claim
        self.is_decided = False
        self.result: object = None
        self.error: BaseException | None = None
        self._make_context = make_context

    @cached_property
    def ctx(self) -> JobContext:
        """The context of this job alone, as an ordinary handler gets it."""
        return self._make_context()

    def complete(self, result: object = None) -> None:
        """Decide that the job is done; whatever happens to the others later, it stays done.

        Args:
            result: strict JSON, kept as the answer of an ordinary handler is.

        Raises:
            RuntimeError: the job is decided already.
        """
        self._decide()
        self.result = result

    def fail(self, error: BaseException) -> None:
        """Decide that the job fails with this error, as if an ordinary handler had raised it.

        Args:
            error: an exception, or ``Retry``, ``Snooze``, ``Cancel`` or ``Discard``.

        Raises:
            TypeError: ``error`` is no exception.
            RuntimeError: the job is decided already.
        """
        if not isinstance(error, BaseException):
            raise TypeError(f"fail() takes an exception, such as ValueError('no such order'), not {error!r}")
        self._decide()
        self.error = error

    def _decide(self) -> None:
        if self.is_decided:
            raise RuntimeError(f"job {self.id} is decided already; call complete() or fail() once")
        self.is_decided = True

    def __repr__(self) -> str:
        return f"<ChunkJob {self.id}>"
