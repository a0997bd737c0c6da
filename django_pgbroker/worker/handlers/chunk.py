"""What a chunked handler gets: several jobs of its type, each to be decided by itself. Made by the executor."""

from collections.abc import Callable
from functools import cached_property
from typing import Any

from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.worker.handlers.context import JobContext


class ChunkJob:
    """One job in the list that a chunked handler receives.

    Call `complete()` or `fail()` to set the outcome of this job. A job without an outcome completes when the handler
    returns, and fails when the handler raises.

    Attributes:
        id (int): The job's ID.
        arguments (Any): The job's arguments, built by the `arguments` option of `@job`.
        attempt (int): The current attempt, starting at 1.
        max_attempts (int): The maximum number of attempts.
        correlation_id (str | None): The correlation ID that the job was enqueued with.
    """

    def __init__(self, claim: ClaimedJob, arguments: Any, make_context: Callable[[], JobContext]) -> None:
        self.id = claim.id
        self.attempt = claim.attempt
        self.max_attempts = claim.max_attempts
        self.correlation_id = claim.correlation_id
        self.arguments = arguments
        self.claim = claim
        self.is_decided = False
        self.result: object = None
        self.error: BaseException | None = None
        self._make_context = make_context

    @cached_property
    def ctx(self) -> JobContext:
        """The `JobContext` of this job."""
        return self._make_context()

    def complete(self, result: object = None) -> None:
        """Mark the job as completed, even if the handler raises later.

        Args:
            result: The job's result. Must be JSON-serializable.

        Raises:
            RuntimeError: The job already has an outcome.
        """
        self._decide()
        self.result = result

    def fail(self, error: BaseException) -> None:
        """Fail the job as if its handler had raised `error`.

        Args:
            error: An exception instance, including `Retry`, `Snooze`, `Cancel` and `Discard`.

        Raises:
            TypeError: `error` is not an exception instance.
            RuntimeError: The job already has an outcome.
        """
        if not isinstance(error, BaseException):
            raise TypeError(f"fail() requires an exception instance, got {error!r}.")
        self._decide()
        self.error = error

    def _decide(self) -> None:
        if self.is_decided:
            raise RuntimeError(f"Job {self.id} already has an outcome. Call complete() or fail() only once.")
        self.is_decided = True

    def __repr__(self) -> str:
        return f"<ChunkJob {self.id}>"
