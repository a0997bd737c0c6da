"""Follow a task through the main process of Celery's worker, on any broker, and report exactly one outcome."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

from billiard.einfo import ExceptionWithTraceback
from billiard.exceptions import Terminated
from celery import states
from celery.exceptions import (
    Ignore,
    Reject,
    SoftTimeLimitExceeded,
    TaskRevokedError,
    TimeLimitExceeded,
    WorkerLostError,
)
from celery.worker import state as worker_state

from django_pgbroker.contrib.celery.consumer.link import Finished
from django_pgbroker.contrib.celery.consumer.prefork import PreforkTask, Whereabouts
from django_pgbroker.contrib.celery.consumer.slots import NotStarted, dispatched_start
from django_pgbroker.contrib.celery.consumer.tickets import Start
from django_pgbroker.contrib.celery.hidden_arguments import list_request_texts
from django_pgbroker.contrib.celery.names import job_type_name
from django_pgbroker.contrib.celery.receivers import REPORT, describe_failure
from django_pgbroker.contrib.celery.reporting import find_state, read_context
from django_pgbroker.domain.attempt_results import TIMED_OUT, WORKER_LOST, record_without_exception
from django_pgbroker.domain.redaction import Secrets
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.runtime.redaction import redact_log_records, redacting

_WRAPPED = ("execute_using_pool", "terminate", "on_success", "on_failure", "on_timeout", "on_reject")

_LOSSES = (Terminated, WorkerLostError, TimeLimitExceeded, SoftTimeLimitExceeded, SystemExit, KeyboardInterrupt)
_RELEASED = Finished.of(Outcome.RELEASED, JobState.PENDING)._replace(is_reported=False)


def _unwrap(info: Any) -> Any:
    return info.exception.exc if isinstance(info.exception, ExceptionWithTraceback) else info.exception


def _list_texts(request: Any) -> Iterator[str]:
    """A pool with threads puts the task's own copy of the arguments, which it can change, into ``request_dict``."""
    is_protocol_1 = isinstance(request.message.payload, dict)
    fields = request.request_dict if is_protocol_1 else read_context(request)
    return list_request_texts(request.type, {**fields, "args": request.args, "kwargs": request.kwargs})


class Attempt:
    """Wraps the methods of one request, which Celery reads after it has sent ``task_received``."""

    def __init__(self, request: Any, report: Callable[[Finished], None], start: Start | None = None) -> None:
        self.request = request
        self._start = start
        #: Whether the pool has got the task, so that it may have started.
        self.is_dispatched = False
        #: If set, this is the outcome. Celery then stores no state, because another worker may be running the task.
        self.given_up: Finished | None = None
        self._reports = [report]
        self._secrets = Secrets(partial(_list_texts, request))
        self._is_requeued = self._is_revoked = self._is_exit_reported = False
        self._prefork_task: PreforkTask | None = None
        self._celerys = {name: getattr(request, name) for name in _WRAPPED}
        for name in _WRAPPED:
            setattr(request, name, getattr(self, name))

    def execute_using_pool(self, pool: Any, **options: Any) -> Any:
        """If an exception escapes from Celery's tracer, a pool in this process calls nothing back."""
        self.is_dispatched = True
        redact_log_records()  # At the level DEBUG, the pool logs the message.
        token = dispatched_start.set(self._start)
        try:
            with redacting(self._secrets):
                running = self._celerys["execute_using_pool"](pool, **options)
        except TaskRevokedError:  # task_revoked reports it.
            raise
        except Exception as error:
            self._on_exit(error)
            raise
        finally:
            dispatched_start.reset(token)
        if future := getattr(running, "f", None):
            future.add_done_callback(self._on_thread_done)
        elif pool.is_green:
            running.link(lambda greenlet: self._on_exit(greenlet.exception or WorkerLostError("The greenlet exited.")))
        self._is_exit_reported = bool(future or pool.is_green)
        if self._reports:
            self._prefork_task = PreforkTask.find(self.request, pool)
        return running

    @property
    def is_unsent(self) -> bool:
        return bool(self._prefork_task and self._prefork_task.is_unsent)

    def locate(self) -> Whereabouts:
        """Find out whether Celery still has the task, so that a callback will report its end."""
        if self._prefork_task:
            return self._prefork_task.locate()
        is_listed = self.request in worker_state.reserved_requests or self.request in worker_state.active_requests
        if is_listed or self._is_exit_reported:
            return Whereabouts.HELD
        return Whereabouts.LOST if self.is_dispatched else Whereabouts.DROPPED

    def recover(self) -> None:
        """Report the task if a restart of Celery's consumer has removed it from the pool."""
        if self._prefork_task and (found := self._prefork_task.recover()) is not Whereabouts.HELD:
            self.report_missing(found)

    def report_missing(self, whereabouts: Whereabouts) -> None:
        """Report a task that Celery no longer has. As on other brokers, it runs again unless it was acknowledged."""
        if self._prefork_task:
            self._prefork_task.discard()
        if whereabouts is Whereabouts.LOST:
            self._is_requeued |= bool(self.request.task.acks_late)
            self._on_exit(WorkerLostError("Celery's pool lost the task without reporting its outcome."))
        else:
            self._finish(lambda: _RELEASED)

    def terminate(self, *args: Any, **options: Any) -> None:
        """The pool can report the task's end before Celery sends ``task_revoked``."""
        self._is_revoked = True
        self._celerys["terminate"](*args, **options)

    def on_success(self, returned: Any, **options: Any) -> None:
        """Celery calls this for failures too. Its pools with threads pass an ``ExceptionInfo`` if the task exits."""
        if not isinstance(returned, tuple):
            return self.on_failure(returned)
        if isinstance(returned, NotStarted):
            self.given_up = _RELEASED._replace(lacks_connection=returned.lacks_connection)
        elif returned[0] is False:  # The greenlet was killed.
            self._release_if_unstarted(Terminated())
        return self._call("on_success", lambda: self._read_return(*returned), returned, **options)

    def on_failure(self, exc_info: Any, *args: Any, **options: Any) -> None:
        self._release_if_unstarted(_unwrap(exc_info))
        self._call("on_failure", lambda: self._read_failure(exc_info), exc_info, *args, **options)

    def on_timeout(self, soft: bool, timeout: float) -> None:
        """The pool prefork passes the arguments by keyword. After a hard limit, it calls ``on_failure()`` first."""
        if not soft:
            self._release_if_unstarted(TimeLimitExceeded(timeout))
        self._call("on_timeout", None if soft else lambda: self._read_error(TimeLimitExceeded(timeout)), soft, timeout)

    def on_reject(self, logger: Any, errors: Any, requeue: bool = False) -> None:
        """The channel only learns of this in a later turn of Celery's event loop."""
        self._is_requeued = requeue
        self._celerys["on_reject"](logger, errors, requeue)

    def _on_thread_done(self, future: Any) -> None:
        if future.cancelled():
            self._finish(lambda: Finished.of(Outcome.RELEASED, JobState.PENDING))
        else:
            self._on_exit(future.exception())

    def _release_if_unstarted(self, error: BaseException) -> None:
        """A task that has lost its slot before its start returns to its queue, and Celery stores no failure."""
        if isinstance(error, _LOSSES) and not self._is_revoked and self._start and self._start.ticket.withdraw():
            self.given_up = _RELEASED._replace(lacks_connection=isinstance(error, TimeLimitExceeded))

    def _on_exit(self, error: BaseException) -> None:
        self._release_if_unstarted(error)
        self._is_requeued |= isinstance(error, Reject) and bool(error.requeue and self.request.task.acks_late)
        self._finish(lambda: self._read_error(error)._replace(is_reported=False))

    def _call(self, name: str, read: Callable[[], Finished] | None, *args: Any, **options: Any) -> None:
        redact_log_records()
        with redacting(self._secrets):
            try:
                if not self.given_up:
                    self._celerys[name](*args, **options)
            finally:
                if read:
                    self._finish(read)

    def _finish(self, read: Callable[[], Finished]) -> None:
        try:
            report = self._reports.pop()  # Only one thread gets it.
        except IndexError:
            return
        for name in _WRAPPED:  # Without the reference cycles, the message is freed at once.
            vars(self.request).pop(name, None)
        self.request.on_reject, self._prefork_task = self._celerys["on_reject"], None
        report(self.given_up or read())

    def _read_return(self, has_failed: int, value: Any, seconds: float | None) -> Finished:
        if has_failed is False:  # The tracer returns 0 or 1. This is from a greenlet that was killed.
            return self._read_error(Terminated("killed by the worker"))
        if has_failed:
            return self._read_failure(value)
        text = None if self.request.ignore_result or value == "None" else value
        return Finished.of(result=text, run_microseconds=int((seconds or 0) * 1e6))

    def _read_failure(self, info: Any) -> Finished:
        report: Finished | None = None if self._is_requeued else vars(info).get(REPORT)
        return report or self._read_error(_unwrap(info), info.traceback)

    def _read_error(self, error: BaseException, traceback: str | None = None) -> Finished:
        match error:
            case Ignore():
                return vars(error).get(REPORT) or Finished.of(result=str(error) or None)
            case TimeLimitExceeded(args=[int() | float() as seconds]):
                return self._lose(Outcome.TIMED_OUT, TIMED_OUT, f"timeout of {seconds:g}s exceeded")
            case Terminated() if self._is_revoked:
                return Finished.of(Outcome.CANCELLED, JobState.CANCELLED, reason="terminated")
            case Terminated() | WorkerLostError() | SystemExit() | KeyboardInterrupt():
                with suppress(Exception):
                    if find_state(self.request.task.backend, self.request.id) == states.SUCCESS:
                        return Finished.of()
                # A cold shutdown terminates a task without a final state, and leaves a late acknowledgement undone.
                is_terminated = isinstance(error, Terminated)
                self._is_requeued |= is_terminated or bool(
                    worker_state.should_terminate and self.request.task.acks_late
                )
                return self._lose(Outcome.LOST, WORKER_LOST, str(error))._replace(is_reported=not is_terminated)
        return describe_failure(error, traceback, is_requeued=self._is_requeued)

    def _lose(self, outcome: Outcome, error_class: str, reason: str) -> Finished:
        """Run the task again only if Celery has put its message back."""
        error = record_without_exception(error_class, job_type_name(self.request.type), reason)
        state = JobState.PENDING if self._is_requeued else JobState.DEAD
        return Finished.of(outcome, state, error=error, reason=error.message)
