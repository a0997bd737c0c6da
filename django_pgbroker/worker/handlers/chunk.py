"""Chunked handlers, which receive several jobs in one call and can set an outcome for each."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.attempt_results import interrupt, release
from django_pgbroker.domain.errors import show_value
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.stops import Stop
from django_pgbroker.worker.handlers.context import JobContext
from django_pgbroker.worker.handlers.hygiene import OpenTransaction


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
        #: Whether to return the job to its queue as if it had not been claimed.
        self.is_released = False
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
            result: The job's result, which can be any value that a handler can return.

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
            raise TypeError(f"fail() requires an exception instance, got {show_value(error)}.")
        self._decide()
        self.error = error

    def _decide(self) -> None:
        if self.is_decided:
            raise RuntimeError(f"Job {self.id} already has an outcome. Call complete() or fail() only once.")
        self.is_decided = True

    def __repr__(self) -> str:
        return f"<ChunkJob {self.id}>"


def split_by_tenant(claims: Iterable[ClaimedJob]) -> list[list[ClaimedJob]]:
    """Group claims that can share a call. With ``TENANCY`` on, a call has one tenant."""
    if not get_settings().tenancy:
        return [list(claims)]
    groups: dict[int, list[ClaimedJob]] = {}
    for claim in claims:
        groups.setdefault(claim.tenant_id, []).append(claim)
    return list(groups.values())


def is_gathered(first: ClaimedJob) -> bool:
    """Return whether a job leads a chunk with ``chunk_wait``. Limits count it as one call, so it must stay one."""
    return first.follows == first.id


def split_into_chunks(claims: Iterable[ClaimedJob], size: int) -> Iterator[list[ClaimedJob]]:
    """Split claims into calls of at most ``size`` jobs. Consecutive jobs of a sequence stay together, in order."""
    claims = list(claims)
    for leader in [claim for claim in claims if is_gathered(claim)]:
        yield [claim for claim in claims if claim.follows == leader.id]
        claims = [claim for claim in claims if claim.follows != leader.id]
    ids = {claim.id for claim in claims}
    followers = {claim.follows: claim for claim in claims if claim.follows in ids}
    chunk: list[ClaimedJob] = []
    for claim in claims:
        if claim.follows in ids:
            continue
        together = [claim]
        while follower := followers.get(together[-1].id):
            together.append(follower)
        if len(chunk) + len(together) > size:
            yield chunk
            chunk = []
        chunk += together
    if chunk:
        yield chunk


@dataclass(frozen=True)
class ChunkResults:
    """Decide the outcome of each job of one call."""

    from_value: Callable[[ClaimedJob, object], AttemptResult]
    from_error: Callable[[ClaimedJob, BaseException], AttemptResult]
    find_stop: Callable[[int], Stop | None]
    max_interruptions: int | None

    def build(self, jobs: Iterable[ChunkJob], raised: BaseException | None) -> list[AttemptResult]:
        """Use the outcome that the handler set for a job, and otherwise the exception that it ``raised``, if any."""
        jobs = list(jobs)
        stops = [stop for job in jobs if (stop := self.find_stop(job.claim.lease_token))]
        return [self._build_safely(job, raised, stops) for job in jobs]

    def _build_safely(self, job: ChunkJob, raised: BaseException | None, stops: Sequence[Stop]) -> AttemptResult:
        """Inspecting one job's result or error can raise, which must not affect the other jobs."""
        try:
            return self._build_one(job, raised, stops)
        except BaseException as error:
            return self.from_error(job.claim, error)

    def _build_one(self, job: ChunkJob, raised: BaseException | None, stops: Sequence[Stop]) -> AttemptResult:
        if job.is_released:
            return release(job.claim)
        if isinstance(raised, OpenTransaction):
            # The writes for all jobs of the chunk were rolled back.
            return self.from_error(job.claim, raised)
        if job.error is not None:
            return self.from_error(job.claim, job.error)
        if job.is_decided or raised is None:
            return self.from_value(job.claim, job.result)
        if stops and self.find_stop(job.claim.lease_token) is None:
            # A stop applies to one job. The others are requeued as if their worker had shut down.
            reason = f"another job in the chunk was stopped: {stops[0].reason}"
            return interrupt(job.claim, reason, self.max_interruptions)
        return self.from_error(job.claim, raised)
