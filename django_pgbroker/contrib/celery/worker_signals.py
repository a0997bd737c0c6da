"""Send Celery's worker and logging signals from a pgbroker worker and its child processes."""

import logging
import os
from contextlib import ExitStack
from functools import cache
from typing import TYPE_CHECKING, Any, NamedTuple

from celery import signals
from celery.app.log import TaskFormatter
from celery.result import denied_join_result
from celery.utils.dispatch import Signal
from celery.utils.log import task_logger

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.checks import check_pgbroker_worker
from django_pgbroker.contrib.celery.internals import without_django_fixups
from django_pgbroker.contrib.celery.job_types import find_job_type
from django_pgbroker.contrib.celery.names import node_name
from django_pgbroker.contrib.celery.queues import find_job_queue, load_default_name
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.runtime.lifecycle import WorkerEvent
from django_pgbroker.runtime.names import declare_names

if TYPE_CHECKING:
    from django_pgbroker.worker.options import WorkerOptions

_until_exit = ExitStack()


class Sender(NamedTuple):
    """Stands in for Celery's worker and consumer objects."""

    app: Any
    hostname: str = node_name()


def send_worker_signals(*, event: WorkerEvent, options: "WorkerOptions | None" = None, **_: Any) -> set[str]:
    app, hostname = get_app(), node_name()
    sender = Sender(app)
    match event:
        case WorkerEvent.STARTING:
            assert options is not None
            _check_queues(app, options)
            _prepare_process(app)
            app.loader.on_worker_init()
            signals.celeryd_init.send(sender=hostname, instance=sender, conf=app.conf, options={})
            with without_django_fixups():
                signals.worker_init.send(sender=sender)
            _set_up_logging(app)
            signals.celeryd_after_setup.send(sender=hostname, instance=sender, conf=app.conf)
            _register_late_tasks(app)
            for each in check_pgbroker_worker(app):
                if not each.is_silenced():
                    telemetry.warning("celery.unsupported", f"{each.msg} {each.hint}", check=each.id)
        case WorkerEvent.DECLARING:
            assert options is not None
            return _declare_queues(app, options)
        case WorkerEvent.READY:
            signals.worker_ready.send(sender=sender)
        case WorkerEvent.HEARTBEAT:
            signals.heartbeat_sent.send(sender=sender)
        case WorkerEvent.DRAINING:
            signals.worker_shutting_down.send(sender=hostname, sig="SIGTERM", how="Warm", exitcode=0)
        case WorkerEvent.STOPPED:
            app.loader.shutdown_worker()
            signals.worker_shutdown.send(sender=sender)
        case WorkerEvent.CHILD_STARTED:
            _prepare_process(app)
            _until_exit.enter_context(denied_join_result())
            _set_up_logging(app)
            app.loader.init_worker_process()
            signals.worker_process_init.send(sender=hostname)
            _register_late_tasks(app)
        case WorkerEvent.CHILD_STOPPING:
            signals.worker_process_shutdown.send(sender=hostname, pid=os.getpid(), exitcode=0)
    return set()


def _check_queues(app: Any, options: "WorkerOptions") -> None:
    """``--queues celery`` would serve a queue that stays empty."""
    settings, name = get_settings(), app.conf.task_default_queue
    is_used = name in (settings.default_queue, *settings.routes.values(), *(settings.queues or ()))
    load_default_name()
    is_used = is_used or find_job_queue(name) == name
    if name in options.named_queues and not is_used and not options.serves_all_queues:
        raise ConfigurationError(
            f"Celery's default queue {name!r} is called {settings.default_queue!r} here. Use that name in --queues."
        )


def _declare_queues(app: Any, options: "WorkerOptions") -> set[str]:
    """Serve the queues in ``task_queues`` before their first task, because health checks ask for them."""
    settings, alias = options.settings, options.database
    if options.serves_all_queues:
        names = {find_job_queue(name) for name in app.amqp.queues}
        allowed = names if settings.queues is None else names & settings.queues.keys()
        declare_names(alias, [name for name in allowed if settings.database_of(name, alias) == alias])
    # "--queues default" covers both of these, even where they are separate queues.
    defaults = (app.conf.task_default_queue, settings.default_queue)
    return {find_job_queue(name) for name in defaults if settings.default_queue in options.named_queues}


def _register_late_tasks(app: Any) -> None:
    """Add the tasks that were imported after the others, for example by the receiver of a signal."""
    for name in list(app.tasks):
        find_job_type(name)


def _prepare_process(app: Any) -> None:
    app.set_default()
    _print_if_unhandled(logging.getLogger(Signal.__module__), logging.Formatter())  # The exceptions of receivers.


@cache
def _set_up_logging(app: Any) -> None:
    """Let the project's receivers set up logging. Unlike Celery, never replace the handlers from ``LOGGING``."""
    root = logging.getLogger()
    options = {"loglevel": root.level, "logfile": None, "format": app.conf.worker_log_format, "colorize": False}
    if signals.setup_logging.send(sender=None, **options):
        return
    signals.after_setup_logger.send(sender=None, logger=root, **options)
    _print_if_unhandled(task_logger, TaskFormatter(app.conf.worker_task_log_format, use_color=False))
    options["format"] = app.conf.worker_task_log_format
    signals.after_setup_task_logger.send(sender=None, logger=task_logger, **options)


def _print_if_unhandled(logger: logging.Logger, formatter: logging.Formatter) -> None:
    """Python prints warnings that have no handler, but Celery gives its loggers a ``NullHandler``."""
    if not telemetry.find_handlers(logger):
        handler = logging.StreamHandler()
        handler.setFormatter(formatter)
        logger.addHandler(handler)
