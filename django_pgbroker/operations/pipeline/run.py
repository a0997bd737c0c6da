"""Admit and insert prepared jobs in the caller's transaction, then notify workers."""

from collections.abc import Iterable, Iterator, Sequence

from django.core.exceptions import SynchronousOnlyOperation
from django.db import DatabaseError, IntegrityError, InterfaceError, OperationalError

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.workflows.dependencies import NO_LINKS, Edge, Target, TargetKind
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.pipeline.admit import admit, explain_taken_name, scope_of
from django_pgbroker.operations.pipeline.backpressure import Demand, check_quotas, list_demands, record_usage
from django_pgbroker.operations.pipeline.deduplicate import Deduplicator, Stored, accept_duplicate
from django_pgbroker.operations.pipeline.offload import store_with_files
from django_pgbroker.operations.pipeline.route import route
from django_pgbroker.registry import registry
from django_pgbroker.runtime.announcer import announce_on_commit
from django_pgbroker.runtime.new_names import create_missing_names
from django_pgbroker.runtime.tracing import find_tracer
from django_pgbroker.signals import job_enqueued
from django_pgbroker.store.enqueue import insert_jobs
from django_pgbroker.store.errors import (
    BrokerDatabaseError,
    EnqueueConflict,
    find_constraint,
    is_passing,
    wrap_database_error,
)
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits.deduplication import insert_keyed_job, may_be_held
from django_pgbroker.store.tags import insert_tags, tag_existing_jobs
from django_pgbroker.store.workflows.linked_jobs import StoredEdge, link_jobs
from django_pgbroker.tenancy import Scope, require_tenant, unless_active

#: The limits of one insert statement. Parsing JSON can take PostgreSQL 80 times the size of the text in memory.
BATCH_JOBS = 5_000
BATCH_CHARACTERS = 4 * 1024 * 1024


def run_pipeline(jobs: Sequence[NewJob]) -> Stored:
    """Store all jobs or none, in the database of the first."""
    if not jobs:
        return Stored([])
    if tracer := find_tracer():
        return tracer.send(jobs, store_as_tenants)
    return store_as_tenants(jobs)


def store_as_tenants(jobs: Sequence[NewJob]) -> Stored:
    """Like ``run_pipeline()``, but keep the trace context that the jobs already have."""
    if not get_settings().tenancy:
        return _store_and_notify(jobs)
    tenants = tuple(sorted({job.spec.tenant for job in jobs}))
    # Code that knows nothing about tenants, such as a third-party app, must still be able to enqueue.
    with unless_active(Scope(tenants)):
        for name in tenants:
            require_tenant(name)
        return _store_and_notify(jobs)


def _store_and_notify(jobs: Sequence[NewJob]) -> Stored:
    gateway = open_caller_gateway(jobs[0].using)
    try:
        if get_settings().has_several_databases:
            jobs = [route(job, gateway.alias) for job in jobs]
        stored = store_jobs(gateway, jobs)
    except SynchronousOnlyOperation as error:
        name = "aenqueue" if jobs[0].item is None else "aenqueue_many"
        raise SynchronousOnlyOperation(f"{error} In async code, use 'await {name}(...)'.") from error
    except BrokerDatabaseError:
        raise
    except (DatabaseError, InterfaceError) as error:
        what = f"a job of type {jobs[0].spec.job_type!r}" if len(jobs) == 1 else f"{len(jobs):,} jobs"
        where = f" in database {gateway.alias!r}" if get_settings().has_several_databases else ""
        raise wrap_database_error(error, f"enqueue {what}{where}") from error
    ids = stored.ids
    if stored.duplicates:
        new = [position for position in range(len(jobs)) if position not in stored.duplicates]
        jobs, ids = [jobs[position] for position in new], [ids[position] for position in new]
    notify(gateway, jobs, ids, stored.changed_queues)
    return stored


def notify(gateway: CallerGateway, jobs: Sequence[NewJob], ids: Sequence[int], queues: Iterable[str] = ()) -> None:
    """Send ``job_enqueued`` now, and wake the workers of the jobs and of ``queues`` when the caller commits."""
    if get_settings().listen:
        for queue in {job.spec.queue for job in jobs}.union(queues):
            announce_on_commit(gateway.alias, queue, gateway.connection)
    send_job_enqueued(gateway.alias, jobs, ids)


def send_job_enqueued(alias: str, jobs: Sequence[NewJob], ids: Sequence[int]) -> None:
    """Send the ``job_enqueued`` signal for each stored job."""
    if not job_enqueued.receivers:
        return
    for (spec, *_), job_id in zip(jobs, ids, strict=True):
        job_enqueued.send_robust(
            registry.find(spec.job_type), job_id=job_id, job_type=spec.job_type, queue=spec.queue, tenant=spec.tenant,
            attempt=0, using=alias,
        )  # fmt: skip


def store_jobs(gateway: CallerGateway, jobs: Sequence[NewJob]) -> Stored:
    """Store all jobs that are not duplicates, or none. An error leaves the caller's transaction usable."""
    if not any(job.tags for job in jobs):
        return _store_untagged(gateway, jobs)
    with gateway.all_or_nothing(read_committed=True):
        stored = _store_untagged(gateway, jobs)
        new = (position for position in range(len(jobs)) if position not in stored.duplicates)
        insert_tags(gateway, {stored.ids[position]: jobs[position] for position in new})
        repeats = (position for position in stored.duplicates if jobs[position].keys[-1].rule.on_conflict != "skip")
        tag_existing_jobs(gateway, [(stored.ids[position], jobs[position]) for position in repeats])
    return stored


def _store_untagged(gateway: CallerGateway, jobs: Sequence[NewJob]) -> Stored:
    if get_settings().payload_storage:
        return store_with_files(gateway, jobs, _store_rows)
    return _store_rows(gateway, jobs)


def _store_rows(gateway: CallerGateway, jobs: Sequence[NewJob]) -> Stored:
    settings = get_settings()
    demands = list(list_demands(jobs, settings)) if settings.has_quotas else []
    has_keys = any(job.keys for job in jobs)
    if not has_keys and not any(demand.period for demand in demands):
        return Stored(_store_within_quotas(gateway, jobs, demands))
    if len(jobs) == 1 and not demands and (stored := _try_one_statement(gateway, jobs[0])):
        return stored
    with gateway.all_or_nothing(read_committed=True):
        deduplicator = Deduplicator(gateway, jobs)
        new = deduplicator.new
        if demands and has_keys:
            demands = list(list_demands(new, settings))
            # A job that a duplicate moves is new to its queue, but not to its tenant.
            if moved := deduplicator.list_moved():
                check_quotas(
                    gateway, [each for each in list_demands([*new, *moved], settings) if each.quota == "queue"]
                )
        return deduplicator.finish(_store_within_quotas(gateway, new, demands) if new else [])


def _try_one_statement(gateway: CallerGateway, job: NewJob) -> Stored | None:
    """Store a job that has a single key in one round trip. Return ``None`` if it needs the general path."""
    if len(job.keys) != 1 or job.links is not None:
        return None
    [key] = job.keys
    if key.request is None and may_be_held(gateway, key.former):
        return None
    try:
        result = insert_keyed_job(gateway, job)
    except OperationalError as error:
        # In autocommit mode, the database's default isolation level applied. The general path overrides it.
        if is_passing(error) and not gateway.is_in_transaction:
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


def _store_within_quotas(gateway: CallerGateway, jobs: Sequence[NewJob], demands: Sequence[Demand]) -> list[int]:
    if not demands:
        return _store_new(gateway, jobs)
    check_quotas(gateway, demands)
    ids = _store_new(gateway, jobs)
    record_usage(gateway, demands)
    return ids


def _store_new(gateway: CallerGateway, jobs: Sequence[NewJob]) -> list[int]:
    """Admit and insert all jobs or none, and return their IDs."""
    batches = [[*jobs]] if len(jobs) == 1 else list(_split(jobs))
    if len(batches) == 1 and all(job.links is None for job in jobs):
        return _insert(gateway, jobs, guarded=True)
    ids: list[int] = []
    try:
        with gateway.all_or_nothing():
            for batch in batches:
                if batch[0].follows is not None:
                    batch[0] = _depend_on(batch[0], ids[-1])
                ids += _store_batch(gateway, batch)
    except IntegrityError as error:
        refusal = explain_taken_name(gateway, find_constraint(error), jobs)
        if refusal is None:
            raise
        raise refusal from error
    return ids


def _split(jobs: Sequence[NewJob]) -> Iterator[list[NewJob]]:
    """Split jobs into batches that have the same effect as enqueueing their jobs one at a time.

    A job starts a new batch if it refers to a name given in the current one, or has a different scope. Either way, its
    checks must see the earlier jobs in the database.
    """
    batch: list[NewJob] = []
    names: set[str | None] = set()
    scope, size = None, 0
    for job in jobs:
        is_cut = len(batch) == BATCH_JOBS or size > BATCH_CHARACTERS
        own_scope = scope_of(job)
        if own_scope is not None:
            is_cut |= scope not in (None, own_scope)
            is_cut |= any(edge.target.name and edge.target.name in names for edge in (job.links or NO_LINKS).edges)
            if job.follows is not None:
                is_cut |= (scope_of(batch[-1]) or (batch[-1].spec.tenant, None)) != own_scope
        if is_cut:
            yield batch
            batch, names, scope, size = [], set(), None, 0
        batch.append(job)
        scope = own_scope or scope
        size += len(job.arguments) + len(job.headers or "")
        if job.links is not None:
            names |= {job.links.name, job.links.key}
    if batch:
        yield batch


def _depend_on(job: NewJob, previous_id: int) -> NewJob:
    assert job.follows is not None
    links = job.links or NO_LINKS
    edge = Edge(Target(TargetKind.JOB, previous_id), job.follows)
    return job._replace(links=links._replace(edges=(*links.edges, edge)), follows=None)


def _store_batch(gateway: CallerGateway, batch: Sequence[NewJob]) -> list[int]:
    jobs, edges, failed = admit(gateway, batch)
    ids = _insert(gateway, jobs, guarded=False)
    for position, job in enumerate(jobs):
        if job.follows is not None:
            edges[position].append(StoredEdge(job_id=ids[position - 1], on_failure=job.follows))
    if any(job.links is not None for job in jobs):
        link_jobs(gateway, zip(ids, jobs, edges, strict=True), failed)
    return ids


def _insert(gateway: CallerGateway, jobs: Sequence[NewJob], *, guarded: bool) -> list[int]:
    if ids := insert_jobs(gateway, jobs, guarded=guarded):
        return ids
    names = create_missing_names(gateway, {job.spec for job in jobs})
    if ids := insert_jobs(gateway, jobs, guarded=guarded):
        return ids
    raise EnqueueConflict(
        f"This transaction took its snapshot before {names} existed. Roll back and retry the transaction."
    )
