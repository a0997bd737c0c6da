"""Store a task message as a job, in the caller's transaction."""

from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Any

from django.db import connections
from kombu.exceptions import ContentDisallowed
from kombu.serialization import prepare_accept_content

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery import brokers
from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.connections import Use, outlast_refusal, run_outside_transaction, use_database
from django_pgbroker.contrib.celery.job_types import find_job_type, to_timeout
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.names import make_key, queue_name, task_tag
from django_pgbroker.contrib.celery.priorities import to_job_priority
from django_pgbroker.contrib.celery.queues import find_job_queue, load_default_name, own_queue
from django_pgbroker.contrib.celery.setting_names import spell
from django_pgbroker.contrib.celery.uncommitted import remember_until_commit
from django_pgbroker.domain.celery_arguments import EMPTY_REPRS, OWN_REPRS_PROPERTY, Call
from django_pgbroker.domain.celery_reprs import find_masked
from django_pgbroker.domain.destinations import DIRECT
from django_pgbroker.domain.internal_headers import CELERY_HEADER, STRICT_HEADER
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.options import NO_OPTIONS, JobOptions
from django_pgbroker.operations.enqueue.pipeline import run_pipeline
from django_pgbroker.operations.enqueue.prepare import prepare_job, resolve_options
from django_pgbroker.registry import JobType
from django_pgbroker.runtime.db.second_connections import NoSecondConnection
from django_pgbroker.runtime.default_queue import knows_name
from django_pgbroker.runtime.django_internals import atomic_blocks, is_test_case_block
from django_pgbroker.runtime.running_job import running_claim

#: Their task classes take a lock when a task is sent, and release it when it has run. A rollback would leave the lock.
#: Other classes override the same methods for other reasons, and must keep the transaction.
_LOCKING_PACKAGES = frozenset({"celery_once", "celery_singleton"})

_PICKLE = "application/x-python-serialize"

#: While a job runs a task, it gets each message of ``retry()`` or ``replace()``, and returns whether it holds it.
hold_message: ContextVar[Callable[[TaskMessage], bool] | None] = ContextVar("pgbroker_hold_message", default=None)

#: While Celery's worker runs a task, such messages that got no second connection. They are sent when the task ends.
deferred_messages: ContextVar[list[TaskMessage] | None] = ContextVar("pgbroker_deferred_messages", default=None)

#: The call of the running task, with those of its reprs that aren't Celery's own.
running_call: ContextVar[Call | None] = ContextVar("pgbroker_running_call", default=None)


def check_content_type(message: TaskMessage) -> None:
    if message.content_type == _PICKLE and _PICKLE not in (prepare_accept_content(get_app().conf.accept_content) or ()):
        raise ContentDisallowed(
            f"Task {message.task_name!r} uses pickle, which workers would refuse. Use JSON, or add 'pickle' to "
            f"Celery's {spell(get_app().conf, 'accept_content')} if you trust everyone who can write to the database."
        )


def publish(message: TaskMessage) -> None:
    """Send a message to its queue."""
    check_content_type(message)
    # retry() and replace() publish and then raise, which would roll their messages back inside atomic().
    must_outlast_task = _continues_current_task(message)
    if must_outlast_task:
        message = _keep_reprs(message)
    if must_outlast_task and (hold := hold_message.get()) and hold(message):
        return
    if not must_outlast_task and _holds_lock(message) and _can_leave_transaction():
        with suppress(NoSecondConnection):  # In the transaction, the task at least runs after a commit.
            _send(message, run_outside_transaction)
            return
    deferred = deferred_messages.get()
    try:
        _send(
            message, partial(run_outside_transaction, must_wait=deferred is None) if must_outlast_task else use_database
        )
    except NoSecondConnection:
        assert deferred is not None
        deferred.append(message)


def _keep_reprs(message: TaskMessage) -> TaskMessage:
    """Celery gives a retry the default reprs, which would show the arguments that the caller has hidden."""
    call, request = running_call.get(), get_app().current_worker_task.request
    if not (call and message.task_name == call.task and any(find_masked(call))):
        return message
    reprs = {name: request.get(name) or "" for name in EMPTY_REPRS}
    # A hidden value may have moved to the other kind of arguments.
    own = [name for name, text in reprs.items() if getattr(call, name) is not None or text != message.headers.get(name)]
    return message._replace(headers=message.headers | reprs, properties=message.properties | {OWN_REPRS_PROPERTY: own})


def _send(message: TaskMessage, use: Use[Any]) -> None:
    if broker := brokers.find_broker(message.queue):
        message = brokers.add_origin(message)
    if broker and broker.kind == DIRECT:
        brokers.send_directly(broker, message)
    else:
        store = partial(brokers.store_in_outbox, broker, message) if broker else partial(_enqueue, message)
        # Keep a short outage from failing a task that has done its work, and only has to send the next step.
        if running_claim.get() or get_app().current_worker_task:
            outlast_refusal(store, use)
        else:
            use(store)


def _holds_lock(message: TaskMessage) -> bool:
    kind = type(get_app().tasks.get(message.task_name))
    return any(each.__module__.partition(".")[0] in _LOCKING_PACKAGES for each in kind.__mro__)


def _can_leave_transaction() -> bool:
    """A job on a second connection would outlast a ``TestCase``. An inline job could wait for its sender's locks."""
    settings = get_settings()
    blocks = (block for alias in settings.databases for block in atomic_blocks(connections[alias]))
    return not (settings.inline or any(map(is_test_case_block, blocks)))


def _continues_current_task(message: TaskMessage) -> bool:
    """Return whether a message comes from ``retry()`` or ``replace()``."""
    if (task := get_app().current_worker_task) is None:
        return False

    def has_more(header: str) -> bool:
        return bool((message.headers.get(header) or 0) > (task.request.get(header) or 0))

    return (message.task_id == task.request.id and has_more("retries")) or has_more("replaced_task_nesting")


def _choose_queue(celery_queue: str, job_type: JobType) -> str | None:
    """``ROUTES`` and a tenant's queue apply to the tasks of Celery's default queue. ``None`` leaves it to them."""
    settings, queue = get_settings(), find_job_queue(celery_queue)
    if queue_name(celery_queue) != own_queue():
        return queue
    is_default = queue == settings.default_queue
    return (
        None if is_default or resolve_options(job_type, NO_OPTIONS, settings).queue != settings.default_queue else queue
    )


def _enqueue(message: TaskMessage) -> None:
    load_default_name()
    job = prepare_task(message)
    run_pipeline([job], is_project_call=True)
    remember_until_commit(message.task_id, job.using)


def prepare_task(message: TaskMessage, using: str | None = None, **overrides: Any) -> NewJob:
    headers = {CELERY_HEADER: 2 if knows_name(own_queue()) else 1}  # First, because another thread may load the name.
    job_type = find_job_type(message.task_name)
    given: dict[str, Any] = {
        "queue": _choose_queue(message.queue, job_type),
        "priority": to_job_priority(message.priority, is_sent=not using) or None,
        "run_at": message.eta,
        **overrides,
    }
    options = JobOptions(**given) if any(given.values()) else NO_OPTIONS
    if get_settings().default_priority and not message.priority:
        headers[STRICT_HEADER] = 0
    job = prepare_job(job_type, message.to_arguments(), options, using, own_headers=headers)
    # These differ for every task, and as options they would bypass the cached defaults.
    root = make_key(message.headers.get("root_id") or message.task_id)
    spec = job.spec._replace(correlation_id=root, timeout_seconds=to_timeout(message.time_limits[0]))
    return job._replace(spec=spec, tags=(task_tag(message.task_id),))
