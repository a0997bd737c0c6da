"""Store a task message as a job, in the caller's transaction."""

from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Any

from kombu.exceptions import ContentDisallowed
from kombu.serialization import prepare_accept_content

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery import brokers
from django_pgbroker.contrib.celery.app import get_app, read_setting
from django_pgbroker.contrib.celery.connections import outlast_refusal, run_in_background, use_database
from django_pgbroker.contrib.celery.job_types import find_job_type, to_timeout
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.names import make_key, queue_name, task_tag
from django_pgbroker.contrib.celery.uncommitted import remember_until_commit
from django_pgbroker.domain.destinations import DIRECT
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.options import HIGHEST_PRIORITY, LOWEST_PRIORITY, NO_OPTIONS, JobOptions
from django_pgbroker.operations.enqueue.pipeline import run_pipeline
from django_pgbroker.operations.enqueue.prepare import prepare_job
from django_pgbroker.runtime.running_job import running_claim

#: Marks a job as a Celery task. ``ClaimedJob.first_run``, which ``revocations`` reads, needs a header.
CELERY_HEADER = "pgbroker.celery"

_PICKLE = "application/x-python-serialize"

#: While a job runs a task, it gets each message of ``retry()`` or ``replace()``, and returns whether it holds it.
hold_message: ContextVar[Callable[[TaskMessage], bool] | None] = ContextVar("pgbroker_hold_message", default=None)


def publish(message: TaskMessage) -> None:
    """Send a message to its queue."""
    if message.content_type == _PICKLE and _PICKLE not in (prepare_accept_content(get_app().conf.accept_content) or ()):
        raise ContentDisallowed(
            f"Task {message.task_name!r} uses pickle, which workers would refuse. Use JSON, or add 'pickle' to "
            "Celery's accept_content if you trust everyone who can write to the database."
        )
    # retry() and replace() publish and then raise, which would roll their messages back inside atomic().
    must_outlast_task = _continues_current_task(message)
    if must_outlast_task and (hold := hold_message.get()) and hold(message):
        return
    if broker := brokers.find_broker(message.queue):
        message = brokers.add_origin(message)
    if broker and broker.kind == DIRECT:
        brokers.send_directly(broker, message)
    else:
        store = partial(brokers.store_in_outbox, broker, message) if broker else partial(_enqueue, message)
        use = run_in_background if must_outlast_task else use_database
        # Keep a short outage from failing a task that has done its work, and only has to send the next step.
        if running_claim.get() or get_app().current_worker_task:
            outlast_refusal(store, use)
        else:
            use(store)


def _continues_current_task(message: TaskMessage) -> bool:
    """Return whether a message comes from ``retry()`` or ``replace()``."""
    if (task := get_app().current_worker_task) is None:
        return False

    def has_more(header: str) -> bool:
        return bool((message.headers.get(header) or 0) > (task.request.get(header) or 0))

    return (message.task_id == task.request.id and has_more("retries")) or has_more("replaced_task_nesting")


def find_queue(celery_queue: str, app: Any = None) -> str | None:
    """Return the queue for one of Celery's. Its default queue is left to our own settings."""
    return None if celery_queue == read_setting(app or get_app(), "task_default_queue") else queue_name(celery_queue)


def find_job_queue(celery_queue: str, app: Any = None) -> str:
    return find_queue(celery_queue, app) or get_settings().default_queue


def _enqueue(message: TaskMessage) -> None:
    job = prepare_task(message)
    run_pipeline([job])
    remember_until_commit(message.task_id, job.using)


def prepare_task(message: TaskMessage, using: str | None = None, **overrides: Any) -> NewJob:
    hard_limit = message.time_limits[0]
    given: dict[str, Any] = {
        "queue": find_queue(message.queue),
        "priority": min(max(message.priority, LOWEST_PRIORITY), HIGHEST_PRIORITY) or None,
        "run_at": message.eta,
        "timeout": to_timeout(hard_limit) if hard_limit else None,
        **overrides,
    }
    options = JobOptions(**given) if any(given.values()) else NO_OPTIONS
    job_type = find_job_type(message.task_name)
    job = prepare_job(job_type, message.to_arguments(), options, using, own_headers={CELERY_HEADER: 1})
    # These differ for every task, and as options they would bypass the cached defaults.
    spec = job.spec._replace(correlation_id=make_key(message.headers.get("root_id") or message.task_id))
    return job._replace(spec=spec, tags=(task_tag(message.task_id),))
