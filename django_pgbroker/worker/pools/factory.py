"""Create one pool for each kind of executor that a worker's job types use."""

from collections.abc import Callable, Mapping, Sequence
from time import perf_counter

from django_pgbroker.domain.attempt_results import release
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.worker.handlers.executor import AsyncExecutor
from django_pgbroker.worker.handlers.interruption import Region
from django_pgbroker.worker.handlers.link import JobLink
from django_pgbroker.worker.handlers.logins import SlotLogins
from django_pgbroker.worker.pools.asyncio import AsyncioPool
from django_pgbroker.worker.pools.base import Pool, Pools
from django_pgbroker.worker.pools.process.pool import ProcessPool
from django_pgbroker.worker.pools.process.spawner import make_child_config
from django_pgbroker.worker.pools.starts import StartRecorder
from django_pgbroker.worker.pools.thread import ThreadPool
from django_pgbroker.worker.session import Session
from django_pgbroker.worker.state import WorkerState

type PoolFactory = Callable[[Session, WorkerState, JobLink, Callable[[ClaimedJob], bool]], Pool]


def make_pools(
    session: Session,
    state: WorkerState,
    link: JobLink,
    executor: AsyncExecutor,
    may_begin: Callable[[ClaimedJob], bool],
    *,
    starts: StartRecorder,
    make_process_pool: PoolFactory | None = None,
) -> Pools:
    """Return the pools, not yet started. A claim is released if ``may_begin`` rejects it just before it starts."""
    options, directory, deliver = session.options, session.directory, state.deliver
    logins = SlotLogins(directory, state.pause.request)

    def execute(claim: ClaimedJob, region: Region) -> AttemptResult:
        if not may_begin(claim):
            return release(claim)
        if not directory.job_types[claim.job_type_id].at_most_once:
            return executor.execute(claim, region)
        began = perf_counter()
        return starts.finish(executor.execute(claim, region), began) if starts.record([claim]) else release(claim)

    def execute_chunk(claims: Sequence[ClaimedJob], region: Region) -> list[AttemptResult]:
        begun = [claim for claim in claims if may_begin(claim)]
        results = [release(claim) for claim in claims if claim not in begun]
        if not directory.job_types[claims[0].job_type_id].at_most_once:
            return results + (executor.execute_chunk(begun, region) if begun else [])
        began, recorded = perf_counter(), starts.record(begun)
        results += [release(claim) for claim in begun if claim not in recorded]
        finished = executor.execute_chunk(recorded, region) if recorded else []
        return results + [starts.finish(result, began) for result in finished]

    async def execute_async(claim: ClaimedJob) -> AttemptResult:
        if not may_begin(claim):
            return release(claim)
        if not directory.job_types[claim.job_type_id].at_most_once:
            return await executor.execute_async(claim)
        began = perf_counter()
        if not await starts.arecord([claim]):
            return release(claim)
        return starts.finish(await executor.execute_async(claim), began)

    def record_missing(missing: Mapping[int, str]) -> None:
        if missing != session.missing_in_children:
            session.missing_in_children = missing
            state.inbox.wake()

    def make_pool(kind: ExecutorKind) -> Pool:
        capacity, settings = options.capacity_of(kind), options.settings
        match kind:
            case ExecutorKind.ASYNC:
                return AsyncioPool(
                    capacity,
                    settings.async_database_threads,
                    execute_async,
                    deliver,
                    session.directory.identify,
                    logins=logins,
                )
            case ExecutorKind.PROCESS if make_process_pool:
                return make_process_pool(session, state, link, may_begin)
            case ExecutorKind.PROCESS:
                return ProcessPool(
                    capacity,
                    make_child_config(
                        session.directory,
                        settings,
                        shares_connections=bool(options.max_connections),
                        runs_checks=options.has_run_checks,
                    ),
                    session.directory,
                    state.heartbeats,
                    link=link,
                    may_begin=may_begin,
                    now=session.clock.now,
                    deliver=deliver,
                    add_log_line=state.logs.add,
                    list_muted=state.breakers.list_muted,
                    on_missing=record_missing,
                    on_refusal=state.pause.request,
                )
        return ThreadPool(capacity, execute, deliver, execute_chunk, session.directory.chunks, logins=logins)

    return Pools({kind: make_pool(kind) for kind in session.kinds})
