"""Commit the start of each at-most-once job before its handler runs, so that a crash spares the prefetched jobs."""

import asyncio
import math
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from queue import SimpleQueue

from django_pgbroker import telemetry
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import Outcome
from django_pgbroker.domain.stops import Stop
from django_pgbroker.runtime.db.connections import describe_error
from django_pgbroker.runtime.db.shared_connection import Borrow
from django_pgbroker.store.leases import record_starts
from django_pgbroker.worker.handlers.executor import microseconds_since

#: How long a slot waits for the commit before it releases its job. This is less than the shortest timeout.
_WAIT_SECONDS = 0.5

_TOO_SLOW = f"The commit took longer than {_WAIT_SECONDS}s."
_LOG_INTERVAL_SECONDS = 60.0

#: Older successes have been acknowledged.
_MAX_SUCCESSES = 2000

type _Request = tuple[Sequence[ClaimedJob], Future[set[int]]]


class FailureLog:
    """Log at most once a minute that starts can't be recorded."""

    def __init__(self) -> None:
        self._logged_at = -math.inf

    def add(self, problem: str) -> None:
        if (now := time.monotonic()) - self._logged_at >= _LOG_INTERVAL_SECONDS:
            self._logged_at = now
            message = f"Could not record the start of at-most-once jobs. They return to their queue. {problem}"
            telemetry.warning("worker.starts_not_recorded", message)


class StartRecorder:
    """Record the starts of all waiting threads and tasks in one statement, with the successes of their last jobs.

    After a crash, only the last job of each slot is then in doubt. Any thread can call the methods. ``borrow`` lends a
    connection for one statement.
    """

    def __init__(
        self,
        borrow: Borrow,
        lease_seconds: float,
        find_claim: Callable[[int], ClaimedJob | None],
        find_stop: Callable[[int], Stop | None],
    ) -> None:
        self._find_claim = find_claim
        self._find_stop = find_stop
        self._borrow = borrow
        self._lease_seconds = lease_seconds
        self._requests: SimpleQueue[_Request | None] = SimpleQueue()
        self._successes: deque[tuple[int, int]] = deque(maxlen=_MAX_SUCCESSES)
        self._log = FailureLog()

    def start(self) -> None:
        threading.Thread(target=self._run, name="pgbroker-starts", daemon=True).start()

    def stop(self) -> None:
        self._requests.put(None)

    def record(self, claims: Sequence[ClaimedJob]) -> list[ClaimedJob]:
        """Return the claims that may start now. The caller must have a free slot for them, and release the others."""
        future = self._submit(claims)
        try:
            future.result(_WAIT_SECONDS)
        except TimeoutError:
            self._log.add(_TOO_SLOW)
        return self._list_startable(claims, future)

    async def arecord(self, claims: Sequence[ClaimedJob]) -> list[ClaimedJob]:
        future = self._submit(claims)
        try:
            if not future.done():
                await asyncio.wait_for(asyncio.wrap_future(future), _WAIT_SECONDS)
        except TimeoutError:
            self._log.add(_TOO_SLOW)
        except asyncio.CancelledError:
            future.cancel()
            return []
        return self._list_startable(claims, future)

    def record_for_child(
        self, claim: ClaimedJob, successes: Sequence[tuple[int, int]], reply: Callable[[bool], None]
    ) -> None:
        """Like ``record()``, but pass on from another thread whether the job may start. Successes are ID and token."""
        self._successes.extend(successes)
        self._submit([claim]).add_done_callback(lambda done: reply(bool(self._list_startable([claim], done))))

    def finish(self, result: AttemptResult, began: float) -> AttemptResult:
        """Remember a success until the next start. Otherwise a crash before its poll cycle would make a dead letter.

        Return the result with the time since ``began``, because the wait for the commit limits how much to prefetch.
        """
        if result.outcome is Outcome.COMPLETED:
            self._successes.append((result.job_id, result.lease_token))
        return result._replace(run_microseconds=microseconds_since(began))

    def _submit(self, claims: Sequence[ClaimedJob]) -> Future[set[int]]:
        future: Future[set[int]] = Future()
        # A claim into a free slot has recorded the start already.
        if prefetched := [claim for claim in claims if not claim.has_begun]:
            self._requests.put((prefetched, future))
        else:
            future.set_result(set())
        return future

    def _list_startable(self, claims: Sequence[ClaimedJob], future: Future[set[int]]) -> list[ClaimedJob]:
        recorded = future.result() if not future.cancel() and future.done() else set()
        return [
            claim
            for claim in claims
            if (claim.has_begun or claim.id in recorded) and not self._find_stop(claim.lease_token)
        ]

    def _run(self) -> None:
        while True:
            requests = [self._requests.get()]
            while not self._requests.empty():
                requests.append(self._requests.get())
            waiting = [each for each in requests if each and each[1].set_running_or_notify_cancel()]
            recorded = self._commit([claim for claims, _ in waiting for claim in claims]) if waiting else set()
            for _, future in waiting:
                future.set_result(recorded)
            if None in requests:
                return

    def _commit(self, claims: Sequence[ClaimedJob]) -> set[int]:
        try:
            with self._borrow() as gateway:
                return record_starts(gateway, claims, self._take_successes(), self._lease_seconds)
        except Exception as error:
            self._log.add(f"Error: {describe_error(error)}")
            return set()

    def _take_successes(self) -> list[ClaimedJob]:
        """Return the claims of the successes that no poll cycle has acknowledged yet."""
        successes = [self._successes.popleft() for _ in range(len(self._successes))]
        find = self._find_claim
        return [claim for job_id, token in successes if (claim := find(job_id)) and claim.lease_token == token]
