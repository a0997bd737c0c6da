"""Keep the hidden arguments of a Celery task out of what Sentry collects while it runs."""

import sys
from contextlib import ExitStack
from contextvars import ContextVar
from functools import partial
from typing import Any, NamedTuple

import sentry_sdk

from django_pgbroker.contrib.sentry.events import hide_secrets
from django_pgbroker.contrib.sentry.spans import drop_spans_with_secrets, set_status
from django_pgbroker.domain.redaction import active_secrets
from django_pgbroker.worker.handlers.context import running_job


class _Task(NamedTuple):
    request: Any
    until_end: ExitStack
    #: The task's span, if its children are dropped.
    hidden_root: Any


_running: ContextVar[_Task | None] = ContextVar("pgbroker_sentry_task", default=None)


def protect_tasks() -> None:
    if signals := sys.modules.get("celery.signals"):
        signals.task_prerun.connect(_enter)
        signals.task_failure.connect(_mark_failure)
        signals.task_postrun.connect(_leave)
        _enter()  # The signal may be on its way already.


def _enter(**_: object) -> None:
    task = sys.modules["celery"].current_task
    if not task or task.request.is_eager or not sentry_sdk.get_client().transport:
        return
    until_end = ExitStack()
    if _has_celery_scope():
        # That scope adds the arguments after the global processors, also to the transaction that follows task_postrun.
        processor = partial(hide_secrets, secrets=active_secrets.get())
        sentry_sdk.get_isolation_scope().add_event_processor(processor)  # type: ignore[arg-type]
    elif running_job.get() is None:  # A job has its own scope.
        until_end.enter_context(sentry_sdk.isolation_scope())
    _running.set(_Task(task.request, until_end, drop_spans_with_secrets(until_end)))


def _has_celery_scope() -> bool:
    """Sentry's integration for Celery gives a task none if it started late, as in ``worker_process_init``."""
    return sentry_sdk.get_isolation_scope()._name == "celery"


def _find_running(task: Any) -> _Task | None:
    running = _running.get()
    return running if running and running.request is task.request else None


def _mark_failure(sender: Any, **_: object) -> None:
    """Sentry marks the current span, which has been dropped."""
    if (running := _find_running(sender)) and running.hidden_root:
        set_status(running.hidden_root, has_failed=True)


def _leave(sender: Any, **_: object) -> None:
    if running := _find_running(sender):
        _running.set(None)
        running.until_end.close()
