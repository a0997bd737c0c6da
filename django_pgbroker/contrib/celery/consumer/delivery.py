"""Follow one task through Celery's worker, and turn what happens to it into its job's outcome."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from billiard.einfo import ExceptionWithTraceback
from billiard.exceptions import Terminated
from celery import states
from celery.exceptions import Ignore, Reject, TimeLimitExceeded, WorkerLostError
from celery.worker import state as worker_state

from django_pgbroker.conf import get_settings
from django_pgbroker.conf.declarations import MAX_SNOOZES
from django_pgbroker.contrib.celery.consumer.link import Deliver, Finished, Link, Terminate
from django_pgbroker.contrib.celery.consumer.receivers import JOB_PROPERTY, REPORT, decide_failure
from django_pgbroker.contrib.celery.job_types import has_own_strategy
from django_pgbroker.contrib.celery.names import job_type_name
from django_pgbroker.contrib.celery.reporting import find_state
from django_pgbroker.contrib.celery.retries import list_job_options
from django_pgbroker.domain import attempt_results as results
from django_pgbroker.domain.directives import Cancel, Directive, Snooze
from django_pgbroker.domain.failures.backoff import Exponential
from django_pgbroker.domain.failures.tracebacks import TRACEBACK_LIMIT
from django_pgbroker.domain.payload import sanitise_text
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.domain.stops import LEASE_NOT_RENEWED


class Delivery:
    """A task in the worker's main process. ``on_finish`` is called once.

    Celery acknowledges most messages when their task starts, so the outcome comes from the callbacks of its request.
    """

    def __init__(self, link: Link, task: Deliver, on_finish: Callable[["Delivery", Finished], None]) -> None:
        self.link = link
        self.claim, self._task, _ = task
        self.tag = f"{self.claim.id}.{self.claim.lease_token}"
        self.request: Any = None
        self._message: Any = None
        self._on_finish = on_finish
        # The task is due, even if an operator has moved it forward or this host's clock is behind.
        self._eta = self._task.headers.get("eta")
        self._settled: tuple[bool, bool] | None = None
        self._is_arriving = self._is_requeued = self._is_given_up = False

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
        """Wrap the callbacks of this one request. Celery reads them after it has sent ``task_received``."""
        self.request = request
        request.request_dict["eta"] = self._eta
        self._callbacks = (request.on_success, request.on_failure, request.on_timeout, request.on_reject)
        request.on_success, request.on_failure = self._on_success, self._on_failure
        request.on_timeout, request.on_reject = self._on_timeout, self._on_reject

    @property
    def has_started(self) -> bool:
        return bool(self.request and self.request.time_start)

    def release(self) -> None:
        self._finish(results.release(self.claim))

    def cancel(self, reason: str) -> None:
        self._finish(self._follow_directive(Cancel(reason)))

    def terminate(self, pool: Any, message: Terminate) -> bool:
        """Stop the task. Return ``False`` if the pool can't, like those with threads."""
        if self.request is None:
            return False
        try:
            if message.is_revoked:
                self.request.terminate(pool, message.signal)
            elif self.has_started:
                self._is_given_up = True
                pool.terminate_job(self.request.worker_pid, message.signal)
        except NotImplementedError:
            self._is_given_up = False
            return False
        return True

    def settle(self, is_rejected: bool, requeue: bool) -> None:
        """Finish a message that no callback will finish: it is invalid, or its task's own strategy has run it."""
        if self.request is not None and (self.has_started or not has_own_strategy(self.request.task)):
            return
        if self._is_arriving:  # Celery acknowledges a revoked message before it sends task_revoked.
            self._settled = (is_rejected, requeue)
            return
        try:
            self._message.decode()
        except Exception as error:
            self._finish(decide_failure(self.claim, error))
            return
        self._is_requeued = requeue
        self._finish(self._decide_rejection(Reject("rejected by the worker")) if is_rejected else self._complete())

    # -------------------------------------------------------------------------------------------- Celery's callbacks

    def _on_success(self, returned: Any, **options: Any) -> Any:
        """Celery calls this for failures too. Its pools with threads pass an ``ExceptionInfo`` if the task exits."""
        if self._is_given_up or not isinstance(returned, tuple):
            return self._on_failure(returned)
        has_failed, value, _ = returned
        try:
            return self._callbacks[0](returned, **options)
        finally:
            if has_failed:  # Usually, _on_failure() has done this.
                self._on_finish(self, self._read_failure(value))
            else:
                self._finish(self._complete(None if self.request.ignore_result or value == "None" else value))

    def _on_failure(self, exc_info: Any, *args: Any, **options: Any) -> None:
        if self._is_given_up:
            self._finish_given_up()
            return
        try:
            self._callbacks[1](exc_info, *args, **options)
        finally:
            self._on_finish(self, self._read_failure(exc_info))

    def _on_timeout(self, soft: bool, timeout: float) -> None:
        """The prefork pool passes the arguments by keyword. After a hard limit, it calls ``_on_failure()`` first."""
        if self._is_given_up and not soft:
            self._finish_given_up()
            return
        try:
            self._callbacks[2](soft, timeout)
        finally:
            if not soft:
                self._finish(self._decide_timeout(timeout))

    def _on_reject(self, logger: Any, errors: Any, requeue: bool = False) -> None:
        """The channel only learns of this in a later turn of Celery's event loop."""
        self._is_requeued = requeue
        self._callbacks[3](logger, errors, requeue)

    # -------------------------------------------------------------------------------------------- outcomes

    def _finish(self, result: AttemptResult) -> None:
        self._on_finish(self, Finished(result))

    def _finish_given_up(self) -> None:
        """Celery must store no state, because another worker may be running the task."""
        worker_state.task_ready(self.request)
        self._on_finish(self, Finished(results.interrupt(self.claim, LEASE_NOT_RENEWED.reason), is_reported=False))

    def _complete(self, text: str | None = None) -> AttemptResult:
        return results.decide_after_return(self.claim, text, 0, get_settings().result_limit_bytes)

    def _follow_directive(self, directive: Directive) -> AttemptResult:
        return results.decide_after_error(self.claim, directive, 0, Exponential(), max_snoozes=MAX_SNOOZES)

    def _read_failure(self, info: Any) -> Finished:
        if report := vars(info).get(REPORT):
            return Finished(*report)
        error = info.exception.exc if isinstance(info.exception, ExceptionWithTraceback) else info.exception
        if isinstance(error, Ignore):
            return Finished(self._complete(str(error) or None))
        if isinstance(error, TimeLimitExceeded):
            return Finished(self._decide_timeout(*error.args))
        if isinstance(error, Terminated | WorkerLostError | SystemExit | KeyboardInterrupt):
            with suppress(Exception):
                if find_state(self.request.task.backend, self.request.id) == states.SUCCESS:
                    return Finished(self._complete())
            # A cold shutdown terminates a task without a final state, and leaves a late acknowledgement undone.
            is_terminated = isinstance(error, Terminated)
            self._is_requeued = self._is_requeued or is_terminated
            return Finished(self._decide_loss(Outcome.LOST, results.WORKER_LOST, str(error)), not is_terminated)
        result = self._decide_rejection(error)
        if result.error:  # The exception has lost its frames on the way here.
            result = result._replace(
                error=result.error._replace(traceback=sanitise_text(info.traceback, TRACEBACK_LIMIT))
            )
        return Finished(result)

    def _decide_rejection(self, error: BaseException) -> AttemptResult:
        if self._is_requeued:
            return self._follow_directive(Snooze(1, "rejected by the task"))
        return decide_failure(self.claim, error)

    def _decide_timeout(self, seconds: float) -> AttemptResult:
        return self._decide_loss(Outcome.TIMED_OUT, results.TIMED_OUT, f"timeout of {seconds:g}s exceeded")

    def _decide_loss(self, outcome: Outcome, error_class: str, reason: str) -> AttemptResult:
        """Run the task again only if Celery has put its message back."""
        claim = self.claim
        error = results.record_without_exception(error_class, job_type_name(self._task.task_name), reason)
        state = JobState.PENDING if self._is_requeued and claim.attempt < claim.max_attempts else JobState.DEAD
        return AttemptResult(claim.id, claim.lease_token, outcome, state, error=error, reason=error.message)
