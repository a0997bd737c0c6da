"""Store prepared jobs in the caller's transaction, then notify workers. ``store_jobs()`` lists the steps."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from functools import partial

from django.core.exceptions import SynchronousOnlyOperation
from django.db import DatabaseError, IntegrityError, InterfaceError, InternalError, OperationalError, transaction

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import (
    DependencyRefused,
    DuplicateJob,
    IdempotencyKeyReused,
    QueueFull,
    QuotaExceeded,
)
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.workflows.plan import Plan
from django_pgbroker.lazy import lazy_function
from django_pgbroker.operations.databases import open_table_gateway
from django_pgbroker.operations.enqueue.backpressure import check_moved_jobs, check_quotas, list_demands, record_usage
from django_pgbroker.operations.enqueue.deduplicate import Deduplicator, Stored, accept_duplicate
from django_pgbroker.operations.enqueue.insert import insert_new_jobs, may_be_refused_halfway
from django_pgbroker.operations.enqueue.notifying import NotifyingGateway
from django_pgbroker.operations.enqueue.offload import replace_oversize, write_files
from django_pgbroker.operations.enqueue.routing import route
from django_pgbroker.registry import registry
from django_pgbroker.runtime.db.notifier import notify_on_commit, record_job_id
from django_pgbroker.runtime.db.savepoints import is_late_call
from django_pgbroker.runtime.names import create_missing_names
from django_pgbroker.runtime.tracing import find_tracer
from django_pgbroker.signals import job_enqueued
from django_pgbroker.store.enqueue import insert_tagged_job
from django_pgbroker.store.errors import (
    BrokerDatabaseError,
    is_transient,
    wrap_database_error,
)
from django_pgbroker.store.gateway import CallerGateway, with_savepoints
from django_pgbroker.store.limits.deduplication import insert_keyed_job, insert_keys, may_be_held
from django_pgbroker.store.tags import insert_tags, tag_existing_jobs
from django_pgbroker.tenancy import Scope, require_tenant, unless_active

_NO_CONTEXT = nullcontext()

#: ``store_jobs()`` raises these before it stores a job. That includes warnings that the project has turned into errors.
_REFUSALS = (DuplicateJob, IdempotencyKeyReused, QueueFull, QuotaExceeded, DependencyRefused, Warning)

_store_inline: Callable[..., Stored] = lazy_function("django_pgbroker.inline.gateway.store_jobs")
_insert_plan: Callable[..., list[int]] = lazy_function("django_pgbroker.operations.enqueue.plans.insert_plan")
_plan_has_late_checks: Callable[..., bool] = lazy_function("django_pgbroker.operations.enqueue.plans.has_late_checks")

_committing_with_receivers: ContextVar[str | None] = ContextVar("pgbroker_committing_with_receivers", default=None)


def store_jobs(gateway: CallerGateway, jobs: Sequence[NewJob], plan: Plan | None = None) -> Stored:
    """Store all jobs that are not duplicates, or none.

    A plain enqueue only needs step 5, which is one statement. Every other step is skipped unless a job or a setting
    asks for it. An error leaves the caller's transaction usable, if the gateway uses savepoints.

    Args:
        plan: The workflow that the jobs form. They can't have keys.
    """
    settings = get_settings()
    has_keys, has_tags = any(job.keys for job in jobs), any(job.tags for job in jobs)

    # 1. Replace arguments that are too large for the database with placeholders.
    jobs, files = replace_oversize(jobs) if settings.payload_storage else (jobs, [])
    demands = list(list_demands(jobs, settings)) if settings.has_quotas else []

    # 2. Try a shortcut, which does the work of the other steps with fewer statements.
    has_shortcut = (has_keys or has_tags or (len(jobs) == 1 and jobs[0].needs_time)) and not (files or demands)
    if has_shortcut and not plan and (stored := _try_shortcut(gateway, jobs)):
        return stored

    writes_other_rows = has_keys or has_tags or bool(files) or any(demand.period for demand in demands)
    with gateway.in_one_savepoint(read_committed=True) if writes_other_rows else _NO_CONTEXT:
        # 3. Lock the idempotency, unique and debounce keys, and find the duplicates.
        deduplicator = Deduplicator(gateway, jobs) if has_keys else None
        new = deduplicator.new if deduplicator else jobs

        # 4. Check the queue depth limits and the tenant quotas.
        if demands and deduplicator:
            demands = list(list_demands(new, settings))
            check_moved_jobs(gateway, new, deduplicator.list_moved())
        if demands:
            check_quotas(gateway, demands)

        # 5. Insert the new jobs.
        ids = _insert_plan(gateway, new, plan) if plan else insert_new_jobs(gateway, new) if new else []

        # 6. Record their quota usage and keys, and merge the duplicates into their existing jobs.
        if demands:
            record_usage(gateway, demands)
        stored = deduplicator.finish(ids) if deduplicator else Stored(ids)

        # 7. Write the files of step 1, and the tags.
        if files:
            write_files(gateway, files, stored)
        if has_tags:
            _store_tags(gateway, jobs, stored)
    return stored


def run_pipeline(jobs: Sequence[NewJob], *, is_project_call: bool = False, plan: Plan | None = None) -> Stored:
    """Store all jobs or none in the database of the first, inside a trace span if tracing is on."""
    if not (jobs or plan):
        return Stored([])
    if jobs and (tracer := find_tracer()):
        return tracer.send(jobs, partial(store_as_tenants, is_project_call=is_project_call, plan=plan))
    return store_as_tenants(jobs, is_project_call=is_project_call, plan=plan)


def store_as_tenants(jobs: Sequence[NewJob], *, is_project_call: bool = False, plan: Plan | None = None) -> Stored:
    """Call ``store_jobs()`` with the jobs' tenants active, then ``notify()``. The jobs keep their trace context.

    Only with ``is_project_call`` are savepoints limited, because our own callers can continue after an error.
    """
    settings = get_settings()
    using = plan.using if plan else jobs[0].using
    tenants = tuple(sorted({plan.tenant} if plan else {job.spec.tenant for job in jobs})) if settings.tenancy else ()
    # Code that is unaware of tenants, such as a third-party app, must still be able to enqueue.
    with unless_active(Scope(tenants)) if tenants else _NO_CONTEXT:
        for name in tenants:
            require_tenant(name)
        try:
            if settings.inline:
                return _store_inline(using, jobs, plan)
            gateway = open_table_gateway(using)
            if settings.has_several_databases:
                jobs = [route(job, gateway.alias) for job in jobs]
            gateway = NotifyingGateway(gateway, jobs[0].spec.queue if jobs else settings.default_queue)
            is_unguarded = is_project_call and is_late_call(gateway) and not _has_late_checks(jobs, plan)
            with gateway.without_savepoints(_REFUSALS) if is_unguarded else _NO_CONTEXT:
                stored = store_jobs(gateway, jobs, plan)
        except SynchronousOnlyOperation as error:
            if not jobs:
                raise
            name = "aenqueue" if plan or jobs[0].item is None else "aenqueue_many"
            raise SynchronousOnlyOperation(f"{error} In async code, use 'await {name}(...)'.") from error
        except (DatabaseError, InterfaceError) as error:
            if isinstance(error, BrokerDatabaseError):
                raise
            subject = f"a job of type {jobs[0].spec.job_type!r}" if len(jobs) == 1 else f"{len(jobs):,} jobs"
            where = f" in database {using!r}" if settings.has_several_databases else ""
            raise wrap_database_error(
                error, f"enqueue {subject}{where}" if jobs else f"store a run group{where}"
            ) from error
        ids = stored.ids
        if stored.duplicates:
            new = [position for position in range(len(jobs)) if position not in stored.duplicates]
            jobs, ids = [jobs[position] for position in new], [ids[position] for position in new]
        notify(gateway, jobs, ids, stored.changed_queues, gateway.notified)
    return stored


def _has_late_checks(jobs: Sequence[NewJob], plan: Plan | None) -> bool:
    return may_be_refused_halfway(jobs) if plan is None else _plan_has_late_checks(jobs, plan)


def notify(
    gateway: CallerGateway,
    jobs: Sequence[NewJob],
    ids: Sequence[int],
    queues: Iterable[str] = (),
    notified: str | None = None,
) -> None:
    """Send ``job_enqueued`` now, and wake the workers of the jobs and of ``queues`` when the caller commits."""
    if get_settings().listen:
        if ids:
            record_job_id(gateway.alias, ids[-1])
        for queue in ({job.spec.queue for job in jobs} - {notified}).union(queues):
            notify_on_commit(gateway.alias, queue, gateway.connection)
    send_job_enqueued(gateway.alias, jobs, ids)


def send_job_enqueued(alias: str, jobs: Sequence[NewJob], ids: Sequence[int]) -> None:
    """Send the ``job_enqueued`` signal for each stored job."""
    if not job_enqueued.receivers:
        return
    for (spec, *_), job_id in zip(jobs, ids, strict=True):
        with with_savepoints(), ExitStack() as stack:
            if alias == _committing_with_receivers.get():
                stack.enter_context(suppress(InternalError))  # After a failed query, atomic() rolls back and raises it.
                stack.enter_context(transaction.atomic(alias))
            with registry.tolerating_import_errors():
                sender = registry.find(spec.job_type)
            job_enqueued.send_robust(
                sender, job_id=job_id, job_type=spec.job_type, queue=spec.queue,
                tenant=spec.tenant, attempt=0, using=alias,
            )  # fmt: skip


@contextmanager
def committing_with_receivers(gateway: CallerGateway) -> Iterator[None]:
    """Commit the block's jobs together with what ``job_enqueued`` writes. A receiver's failed query loses no job."""
    with ExitStack() as stack:
        if job_enqueued.receivers and not gateway.connection.in_atomic_block and gateway.connection.get_autocommit():
            stack.enter_context(gateway.all_or_nothing())
            stack.callback(_committing_with_receivers.reset, _committing_with_receivers.set(gateway.alias))
        yield


def _store_tags(gateway: CallerGateway, jobs: Sequence[NewJob], stored: Stored) -> None:
    new = (position for position in range(len(jobs)) if position not in stored.duplicates)
    insert_tags(gateway, {stored.ids[position]: jobs[position] for position in new})
    repeats = (position for position in stored.duplicates if jobs[position].keys[-1].rule.on_conflict != "skip")
    tag_existing_jobs(gateway, [(stored.ids[position], jobs[position]) for position in repeats])


def _try_shortcut(gateway: CallerGateway, jobs: Sequence[NewJob]) -> Stored | None:
    """Store jobs that have no dependencies or run group. Return ``None`` if they need the general path."""
    if any(job.links is not None for job in jobs):
        return None
    if len(jobs) > 1:
        return _try_new_keys(gateway, jobs)
    [job] = jobs
    if not job.keys:
        return _try_without_keys(gateway, job)
    if not job.tags:
        return _try_one_statement(gateway, job)
    with gateway.in_one_savepoint(read_committed=True):
        if stored := _try_one_statement(gateway, job):
            _store_tags(gateway, [job], stored)
    return stored


def _try_without_keys(gateway: CallerGateway, job: NewJob) -> Stored | None:
    if inserted := insert_tagged_job(gateway, job):
        return Stored([inserted[0]], created_at=inserted[1])
    create_missing_names(gateway, {job.spec})
    return None


def _try_new_keys(gateway: CallerGateway, jobs: Sequence[NewJob]) -> Stored | None:
    """Store jobs whose keys have no rows yet. The general path writes each key twice: to lock it and to take it."""
    keys = [key for job in jobs for key in job.keys]
    ids = {key.id for key in keys}
    if not keys or len(ids) < len(keys) or not gateway.uses_savepoints:
        return None
    # If another transaction creates one of the keys in the meantime, the jobs are rolled back.
    with suppress(IntegrityError), gateway.in_one_savepoint(read_committed=True):
        if may_be_held(gateway, ids | {each for key in keys if key.request is None for each in key.former}):
            return None
        stored = Stored(insert_new_jobs(gateway, jobs))
        insert_keys(gateway, jobs, stored.ids)
        if any(job.tags for job in jobs):
            _store_tags(gateway, jobs, stored)
        return stored
    return None


def _try_one_statement(gateway: CallerGateway, job: NewJob) -> Stored | None:
    """Store a job that has a single key in one round trip. Return ``None`` if it needs the general path."""
    if len(job.keys) != 1:
        return None
    try:
        result = insert_keyed_job(gateway, job)
    except OperationalError as error:
        # In autocommit mode, the database's default isolation level applied. The general path overrides it.
        if is_transient(error) and not gateway.is_in_transaction:
            return None
        raise
    if result is None:
        # Inside the general path's transaction, this would need a second connection.
        create_missing_names(gateway, {job.spec})
        return None
    holder, is_duplicate = result
    if not is_duplicate:
        return Stored([holder.job_id])
    return Stored([holder.job_id], frozenset({0})) if accept_duplicate(gateway, job, holder) else None
