"""Pass one job to Celery's worker, and turn what happens to it into the job's outcome."""

import time
import weakref
from collections.abc import Callable
from typing import Any

from celery.exceptions import Reject
from celery.worker import state as worker_state

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.conf.declarations import MAX_SNOOZES
from django_pgbroker.contrib.celery.attempts import Attempt
from django_pgbroker.contrib.celery.consumer.link import Deliver, Finished, Link, Terminate
from django_pgbroker.contrib.celery.consumer.prefork import Whereabouts
from django_pgbroker.contrib.celery.job_types import has_own_strategy
from django_pgbroker.contrib.celery.receivers import JOB_PROPERTY, describe_failure
from django_pgbroker.contrib.celery.retries import list_job_options
from django_pgbroker.domain import attempt_results as results
from django_pgbroker.domain.directives import Cancel, Snooze
from django_pgbroker.domain.failures.backoff import Exponential
from django_pgbroker.domain.states import FAILURES, JobState, Outcome
from django_pgbroker.domain.stops import LEASE_NOT_RENEWED


class Delivery:
    """A task in the worker's main process. Only the first call of ``on_finish`` counts."""

    def __init__(self, link: Link, task: Deliver, on_finish: Callable[["Delivery", Finished], None]) -> None:
        self.link = link
        self._start, self._task, *_ = task
        self.claim = task.claim
        self.tag = f"{self.claim.id}.{self.claim.lease_token}"
        self.request: Any = None
        self._attempt: Attempt | None = None
        self._message: Any = None
        self._on_finish = on_finish
        # The task is due, even if an operator has moved it forward or this host's clock is behind.
        self._eta = self._task.headers.get("eta")
        self._settled: tuple[bool, bool] | None = None
        self._is_arriving = self._was_missing = False
        self._weak_message: weakref.ref[Any] | None = None
        self._begun_at = time.monotonic()

    def hand_over(self, channel: Any, callback: Callable[[Any], object]) -> None:
        task = self._task
        job = [list(self.claim), list_job_options(task)]
        parts = {
            "body": task.body,
            "content-type": task.content_type,
            "content-encoding": task.content_encoding,
            "headers": {**task.headers, "eta": None},
            "properties": {**task.properties, "delivery_tag": self.tag, JOB_PROPERTY: job},
        }
        self._message = channel.Message(parts, channel=channel)
        self._is_arriving = True
        callback(self._message)
        self._is_arriving = False
        if self._settled:
            self.settle(*self._settled)

    def follow(self, request: Any) -> None:
        self.request, self._attempt = request, Attempt(request, self.finish, self._start)
        request.request_dict["eta"] = self._eta

    @property
    def may_have_started(self) -> bool:
        return bool(self._attempt and (self._attempt.is_dispatched or self.request.time_start))

    @property
    def is_unsent(self) -> bool:
        return bool(self._attempt and self._attempt.is_unsent)

    def check(self, semaphore: Any) -> None:
        """Finish a task that has a slot if Celery didn't have it at this check and the last. It may just be ending."""
        found = self._attempt.locate() if self._attempt else Whereabouts.HELD
        was_missing, self._was_missing = self._was_missing, found is not Whereabouts.HELD
        if self._attempt and was_missing and self._was_missing:
            self._attempt.report_missing(found)
            if semaphore and self._attempt.is_dispatched:  # The pool prefork only frees a slot when it gets a result.
                semaphore.release()

    def recover(self) -> None:
        if self._attempt:
            self._attempt.recover()

    def drop_references(self) -> None:
        """Only a task's own strategy knows whether it has kept a message. If nothing has, the message is now freed."""
        if self._message is not None and not self.may_have_started:
            self._weak_message = weakref.ref(self._message)
            self._message = self.request = self._attempt = None

    @property
    def is_message_freed(self) -> bool:
        return self._weak_message is not None and self._weak_message() is None

    def terminate(self, pool: Any, message: Terminate) -> bool:
        """Stop the task. Return ``False`` if the pool can't, like those with threads."""
        if self._attempt is None:
            return False
        try:
            if message.is_revoked:
                self.request.terminate(pool, message.signal)
            elif self.request.time_start:
                self._attempt.given_up = Finished(results.interrupt(self.claim, LEASE_NOT_RENEWED.reason), False)
                pool.terminate_job(self.request.worker_pid, message.signal)
        except NotImplementedError:
            self._attempt.given_up = None
            return False
        except Exception as error:  # From the result backend.
            telemetry.error("celery.result_not_stored", f"Could not revoke the task of a cancelled job: {error!r}")
        return True

    def settle(self, is_rejected: bool, requeue: bool) -> None:
        """Finish a message that no callback will finish: it is invalid, or its task's own strategy has run it."""
        if self.request is not None and (self.may_have_started or not has_own_strategy(self.request.task)):
            return None
        if self._is_arriving:  # Celery acknowledges a revoked message before it sends task_revoked.
            self._settled = (is_rejected, requeue)
            return None
        try:
            if self._message is not None:
                self._message.decode()
        except Exception as error:
            return self.finish(describe_failure(error))
        rejection = Reject("rejected by the worker")
        return self.finish(describe_failure(rejection, is_requeued=requeue) if is_rejected else Finished.of())

    def finish(self, finished: Finished) -> None:
        """Apply an outcome to the job."""
        claim, result = self.claim, finished.result._replace(job_id=self.claim.id, lease_token=self.claim.lease_token)
        if result.result is not None:
            result = results.decide_after_return(claim, result.result, 0, get_settings().result_limit_bytes)
        elif result.outcome in (Outcome.SNOOZED, Outcome.CANCELLED):
            directive = Cancel(result.reason) if result.reason else Snooze(1, "rejected by the task")
            result = results.decide_after_error(claim, directive, 0, Exponential(), max_snoozes=MAX_SNOOZES)
        elif result.outcome in FAILURES and claim.attempt >= claim.max_attempts:
            result = result._replace(next_state=JobState.DEAD)
        if self.request and not finished.is_reported:
            worker_state.task_ready(self.request)
        result = result._replace(run_microseconds=int((time.monotonic() - self._begun_at) * 1e6))
        self._on_finish(self, finished._replace(result=result))
