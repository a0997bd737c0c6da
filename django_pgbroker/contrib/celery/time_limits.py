"""Enforce a task's time limits with ``SIGALRM``. As in Celery, that is only possible in a process's main thread."""

import signal
import threading
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from typing import Any

from celery.exceptions import SoftTimeLimitExceeded
from django.db import connections
from psycopg.pq import TransactionStatus

from django_pgbroker.contrib.celery.app import read_setting
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.runtime.db.django_connections import transaction_status
from django_pgbroker.runtime.db.interruptions import cancel_statement

_NO_LIMITS = nullcontext()


def find_time_limits(request: Any) -> tuple[float | None, float | None]:
    """Return the hard and the soft limit in seconds."""
    hard, soft = request.time_limits
    task = request.task
    return (
        hard or task.time_limit or read_setting(task.app, "task_time_limit"),
        soft or task.soft_time_limit or read_setting(task.app, "task_soft_time_limit"),
    )


def enforce_time_limits(request: Any, job_timeout: int | None) -> AbstractContextManager[None]:
    """The worker enforces the job's timeout. That is the hard limit, unless the sender didn't know the task."""
    hard, soft = find_time_limits(request)
    alarms: list[tuple[float, BaseException]] = [(soft, SoftTimeLimitExceeded())] if soft else []
    if hard and (job_timeout is None or hard < job_timeout):
        alarms.append((hard, JobStopped(Stop(StopKind.TIMED_OUT, f"timeout of {hard:g}s exceeded"))))
    if not alarms or not hasattr(signal, "setitimer") or threading.current_thread() is not threading.main_thread():
        return _NO_LIMITS
    # A test runner may have its own alarm.
    return _NO_LIMITS if signal.getitimer(signal.ITIMER_REAL)[0] else _raising(sorted(alarms, key=lambda each: each[0]))


@contextmanager
def _raising(alarms: list[tuple[float, BaseException]]) -> Iterator[None]:
    def on_alarm(*_: object) -> None:
        seconds, error = alarms.pop(0)
        if alarms:
            signal.setitimer(signal.ITIMER_REAL, max(alarms[0][0] - seconds, 0.001))
        _abort_queries()
        raise error

    previous = signal.signal(signal.SIGALRM, on_alarm)
    signal.setitimer(signal.ITIMER_REAL, alarms[0][0])
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous)


def _abort_queries() -> None:
    """An interrupted query would keep running, and its connection couldn't store the task's result."""
    for wrapper in connections.all(initialized_only=True):
        if transaction_status(wrapper) == TransactionStatus.ACTIVE:
            cancel_statement(wrapper)
            with suppress(Exception):
                wrapper.close()
