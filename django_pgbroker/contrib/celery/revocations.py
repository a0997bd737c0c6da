"""Revoke tasks. Waiting jobs are cancelled. The revocation is stored too, for the tasks that have no job yet."""

import json
import math
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from contextvars import ContextVar
from functools import partial
from typing import Any, NamedTuple

from celery import states
from celery.utils.functional import maybe_list
from django.db import connections, transaction

from django_pgbroker import telemetry
from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery.app import get_app
from django_pgbroker.contrib.celery.connections import use_database
from django_pgbroker.contrib.celery.job_types import TaskJobType
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.names import make_key, task_tag
from django_pgbroker.contrib.celery.reporting import find_message, find_state, make_request, report_revoked
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.domain.names import DEFAULT_TENANT
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.models import Job
from django_pgbroker.operations.actions.jobs import cancel_jobs
from django_pgbroker.operations.databases import list_open_transactions, open_caller_gateway
from django_pgbroker.operations.queries.tags import jobs_for
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.job_sessions import ignoring_use
from django_pgbroker.runtime.db.shared_connection import Borrow
from django_pgbroker.runtime.names import create_missing_tenant
from django_pgbroker.store.gateway import CallerGateway, autocommit
from django_pgbroker.store.job_locks import LockedJob
from django_pgbroker.store.revocations import add_revocations, find_revocations, has_revocation
from django_pgbroker.tenancy import ALL_TENANTS, NO_TENANT, Scope, Scoped, current_tenant, scope_of_job, unless_active

_ID_PREFIX = "id:"

#: A worker keeps up to this many revocations in memory. If there are more, it runs a query for each task.
_MAX_CACHED = 200

#: A task can still start for about this long if it is revoked while its job is prefetched, or not committed yet.
_CACHE_SECONDS = 0.1

_UNSTARTED_STATES = (states.PENDING, states.RECEIVED, states.RETRY, states.REJECTED)


class _Cache(NamedTuple):
    """A tenant's revocations, or ``None`` if there are too many. They were read after ``claimed_at``."""

    tenant: str
    claimed_at: float
    read_at: float
    keys: frozenset[str] | None

    def covers(self, tenant: str, created_at: float, max_age: float) -> bool:
        return self.tenant == tenant and created_at <= self.claimed_at and time.monotonic() - self.read_at < max_age


_cache = _NO_CACHE = _Cache("", 0.0, -math.inf, None)
_refreshing = threading.Lock()
_is_celerys_command = ContextVar("pgbroker_celery_command", default=False)


def is_revoked(message: TaskMessage, claim: ClaimedJob, connect: Borrow | None = None) -> bool:
    """Return whether a task's ID or one of its stamps is revoked. ``connect`` can save one of Django's connections."""
    settings = get_settings()
    if settings.inline:
        return False
    tenant = claim.tenant_name if settings.tenancy else DEFAULT_TENANT
    query = partial(_query, connect if settings.database_of_id(claim.id) == settings.database else None)
    revoked = _read_revocations(query, tenant, *(claim.first_run or (math.inf, 0.0)))
    if revoked is not None and not revoked:
        return False
    keys = list_keys(message)
    return query(has_revocation, tenant, keys) if revoked is None else not revoked.isdisjoint(keys)


def _read_revocations(
    query: Callable[..., Any], tenant: str, created_at: float, claimed_at: float
) -> frozenset[str] | None:
    """One query serves many jobs, because it sees the revocations from before any of them were created."""
    global _cache  # noqa: PLW0603
    # While one thread renews an old copy, the others keep using it instead of waiting.
    if (cache := _cache).covers(tenant, created_at, _CACHE_SECONDS * (2 if _refreshing.locked() else 1)):
        return cache.keys
    with _refreshing:
        if not (cache := _cache).covers(tenant, created_at, _CACHE_SECONDS):
            now = time.monotonic()
            found = query(find_revocations, tenant, _MAX_CACHED + 1)
            keys = frozenset(found) if len(found) <= _MAX_CACHED else None
            cache = _cache = _Cache(tenant, claimed_at, now, keys)
    return cache.keys


def _query[T](connect: Borrow | None, statement: Callable[..., T], *args: object) -> T:
    if connect:
        with connect() as gateway:
            return statement(gateway, *args)

    def run() -> T:
        gateway = CallerGateway(get_settings().database)
        with ignoring_use(gateway.connection), autocommit(gateway.connection):
            return statement(gateway, *args)

    return use_database(run)


def list_keys(message: TaskMessage) -> list[str]:
    """Return the keys that can revoke a task."""
    return [_id_key(message.task_id), *stamp_keys(message.stamps)]


def _id_key(task_id: object) -> str:
    return _ID_PREFIX + make_key(task_id)


def stamp_keys(stamps: Mapping[str, Any]) -> list[str]:
    """Return a key for each value of each stamp."""
    return [
        f"stamp:{make_key(json.dumps([header, value], default=str))}"
        for header, values in stamps.items()
        for value in maybe_list(values) or ()
    ]


def all_visible_tenants() -> Scoped:
    """Celery code knows no tenants. With ``TENANCY`` on, it is still limited to the active one."""
    return unless_active(ALL_TENANTS) if get_settings().tenancy else Scoped(NO_TENANT)


def _find_owner() -> str:
    return (get_settings().tenancy and current_tenant()) or DEFAULT_TENANT


def store_revocations(keys: Collection[str], tenant: str | None = None) -> None:
    global _cache  # noqa: PLW0603
    _cache = _NO_CACHE  # A test may have frozen the database's clock.
    tenant = tenant if tenant and get_settings().tenancy else _find_owner()
    gateway = open_caller_gateway(get_settings().database)
    with Scoped(Scope((tenant,))):
        if not add_revocations(gateway, tenant, keys):
            create_missing_tenant(gateway, tenant)
            add_revocations(gateway, tenant, keys)


def list_revoked_ids(limit: int) -> list[str]:
    with Scoped(Scope((tenant := _find_owner(),))):
        keys = find_revocations(open_caller_gateway(get_settings().database), tenant, limit)
    return [key.removeprefix(_ID_PREFIX) for key in keys if key.startswith(_ID_PREFIX)]


def revoke(task_ids: Iterable[object], *, terminate: bool, celery_node: str | None = None) -> None:
    """Keep tasks from starting. With ``terminate``, also stop those that are running.

    ``celery_node`` names one of Celery's workers if they get the command too. They then stop their own tasks, with the
    signal that it names.
    """
    cancel = partial(_cancel_jobs_of, terminate=terminate, is_broadcast=celery_node is not None)
    task_ids = list(dict.fromkeys(task_ids))
    store_revocations([_id_key(each) for each in task_ids])
    for task_id in task_ids:
        with all_visible_tenants():
            cancelled, is_running = cancel(task_id)
        if get_settings().tenancy and not (cancelled or is_running):
            with unless_active(Scope((DEFAULT_TENANT,))):  # The producer role sees no rows in all tenants.
                cancelled, is_running = cancel(task_id)
        if terminate or not is_running:
            _after_commit(partial(_announce, task_id, cancelled, is_terminated=terminate and is_running))
        if cancelled and celery_node:
            _after_commit(partial(_send_event, task_id, celery_node))


def _cancel_jobs_of(task_id: object, *, terminate: bool, is_broadcast: bool) -> tuple[list[TaskMessage], bool]:
    """Return the messages of the waiting jobs that were cancelled, and whether a worker has claimed a job."""
    cancelled, is_running = [], False
    for handle in jobs_for(task_tag(task_id)):
        with transaction.atomic(handle.using):
            # The lock keeps a worker from starting the job, which cancelling would then interrupt.
            jobs = Job.objects.using(handle.using).select_for_update(no_key=True).filter(pk=handle.id)
            for job in jobs:
                if get_settings().tenancy and job.tenant.name != _find_owner():
                    store_revocations([_id_key(task_id)], job.tenant.name)
                if job.state == JobState.RUNNING:
                    is_running = True
                    if is_broadcast and job.worker and job.worker.is_celery:
                        continue
                elif message := find_message(handle.id, handle.using):
                    cancelled.append(message)
                if terminate or job.state != JobState.RUNNING:
                    cancel_for_celery([handle.id], "revoked", handle.using)
    return cancelled, is_running


def cancel_for_celery(job_ids: list[int], reason: str, using: str) -> int:
    """Cancel jobs for one of Celery's commands, which decides on their results itself. Return how many changed."""
    token = _is_celerys_command.set(True)
    try:
        return cancel_jobs(job_ids, actor="celery", reason=reason, using=using).changed
    finally:
        _is_celerys_command.reset(token)


def revoke_cancelled(jobs: Iterable[LockedJob], using: str) -> None:
    """Give a result to the tasks among waiting jobs that an operator has cancelled. Their type may be unknown here."""
    if _is_celerys_command.get():
        return
    for job in jobs:
        if isinstance(registry.find(job.job_type), TaskJobType | None):
            _after_commit(partial(_announce_cancelled, job, using))


def _announce_cancelled(job: LockedJob, using: str) -> None:
    try:
        with Scoped(scope_of_job(job.tenant)):
            if message := find_message(job.id, using):
                report_revoked(make_request(message))
    except Exception as error:  # The cancellation has committed, and other jobs need their results too.
        text = f"The job was cancelled, but its task's result could not be stored. Error: {error!r}"
        telemetry.error(
            "celery.result_not_stored",
            text,
            about=JobIdentity(job.id, job.job_type, job.queue, job.tenant, None, None, None),
        )


def _announce(task_id: object, cancelled: list[TaskMessage], *, is_terminated: bool) -> None:
    """Store the state ``REVOKED``. A worker does the rest for a job that it has claimed."""
    for message in cancelled:
        report_revoked(make_request(message))
    backend = get_app().backend
    if not cancelled and not is_terminated and find_state(backend, task_id) in _UNSTARTED_STATES:
        backend.mark_as_revoked(task_id, reason="revoked")


def _send_event(task_id: object, node: str) -> None:
    """No worker will see this task. Use a worker's name, because monitors list the sender of every event as one."""
    with get_app().events.default_dispatcher(hostname=node) as dispatcher:
        dispatcher.send("task-revoked", uuid=task_id, terminated=False, signum=None, expired=False)


def _after_commit(callback: Callable[[], None]) -> None:
    # With AUTOCOMMIT = False, Django has no commit hook outside atomic().
    if aliases := [alias for alias in list_open_transactions() if connections[alias].in_atomic_block]:
        transaction.on_commit(callback, using=aliases[0])
    else:
        callback()
