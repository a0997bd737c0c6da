"""Measure the cost of dependencies and run groups, by draining the same jobs with and without them."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from django_pgbroker.domain.formatting import counted
from django_pgbroker.operations.actions.queues import pause_queue, resume_queue
from django_pgbroker.runtime.db.notifier import notify_workers
from django_pgbroker.store.gateway import Gateway
from example_project.bench.baselines import seconds_of_drain
from example_project.bench.report import Report, median_of, rounded
from example_project.bench.resource_usage import fetch_value
from example_project.bench.scratch import JOB_TYPE, QUEUE, add_jobs, seed
from example_project.bench.worker_process import WorkerConfig
from example_project.bench.workers import start_workers, wait_until_completed

#: The number of jobs in a chain.
CHAIN_LENGTH = 10

_DELETE_WORKFLOWS = (
    "truncate pgbroker.job_dependency, pgbroker.run_group, pgbroker.run_group_delta, pgbroker.parent_ending,"
    " pgbroker.job_name",
)

_ANALYZE = "analyze pgbroker.job, pgbroker.job_dependency, pgbroker.run_group"

_CHAIN = (
    """
    insert into pgbroker.job_dependency (job_id, depends_on_job_id)
    select id, before
    from (
        select id, lag(id) over (order by id) as before, row_number() over (order by id) as number
        from pgbroker.job
    ) as job
    where mod(number - 1, %(length)s) > 0
    """,
    """
    update pgbroker.job set state = 3, unmet = 1
    where id = any (array(select job_id from pgbroker.job_dependency))
    """,
)

_GROUP = (
    """
    insert into pgbroker.run_group (tenant_id, name, sealed_at)
    select id, 'bench', pgbroker.clock() from pgbroker.tenant where name = 'default'
    """,
    "update pgbroker.job set run_group_id = (select id from pgbroker.run_group)",
    """
    insert into pgbroker.run_group_delta (run_group_id, members)
    select (select id from pgbroker.run_group), count(*) from pgbroker.job
    """,
)

#: One more job, which waits for the group.
_SUMMARY = (
    """
    with summary as (
        insert into pgbroker.job (tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, state, unmet)
        select tenant.id, queue.id, job_type.id, pgbroker.clock(), pgbroker.clock(), pgbroker.clock(), 3, 1
        from pgbroker.tenant cross join pgbroker.queue cross join pgbroker.job_type
        where tenant.name = 'default' and queue.name = %(queue)s and job_type.name = %(job_type)s
        returning id
    ), paid as (
        insert into pgbroker.job_payload (job_id, arguments)
        select summary.id, (select arguments from pgbroker.job_payload limit 1) from summary
    )
    insert into pgbroker.job_dependency (job_id, depends_on_group_id)
    select summary.id, run_group.id from summary cross join pgbroker.run_group
    """,
)

#: Make every existing job wait for a job that never finishes.
_BLOCK = (
    "update pgbroker.job set state = 3, unmet = 1",
    """
    insert into pgbroker.job_dependency (job_id, depends_on_job_id)
    select id, 0 from pgbroker.job
    """,
)

_ACTOR = "pgbroker_bench"

#: The time from the last member's acknowledgement to the claim of the job that waits for the group.
_FAN_IN_DELAY = """
select extract(epoch from (select leased_at from pgbroker.execution where job_id = edge.job_id) - (
    select max(finished_at) from pgbroker.archived_job where run_group_id = edge.depends_on_group_id
))::float8
from pgbroker.job_dependency as edge
where depends_on_group_id is not null
"""


def make_chains(gateway: Gateway, _jobs: int, length: int = CHAIN_LENGTH) -> None:
    """Link the pending jobs into chains."""
    _run(gateway, _CHAIN, {"length": length})


def make_sequence(gateway: Gateway, _jobs: int) -> None:
    """Put the pending jobs into one sequence."""
    _run(gateway, ("update pgbroker.job set sequence_id = 1", "truncate pgbroker.limit_key"))


def make_group(gateway: Gateway, _jobs: int) -> None:
    """Put the pending jobs into one sealed run group."""
    _run(gateway, _GROUP)


def make_fan_in(gateway: Gateway, _jobs: int) -> None:
    """Put the pending jobs into one run group, and add a job that waits for it."""
    _run(gateway, _GROUP)
    _run(gateway, _SUMMARY, {"queue": QUEUE, "job_type": JOB_TYPE})


def make_blocked(gateway: Gateway, jobs: int) -> None:
    """Block the existing jobs, and add ``jobs`` pending ones."""
    _run(gateway, _BLOCK)
    add_jobs(gateway, jobs)


#: The function that builds each workflow from the pending jobs of one run.
SHAPES: dict[str, Callable[[Gateway, int], None]] = {
    "chains": make_chains,
    "group": make_group,
    "fan-in": make_fan_in,
    "blocked": make_blocked,
    "one-chain": lambda gateway, jobs: make_chains(gateway, jobs, length=jobs),
    "one-sequence": make_sequence,
}

#: These shapes run one job at a time, so they get a tenth of the jobs.
_SERIAL_SHAPES = ("one-chain", "one-sequence")


def _run(gateway: Gateway, commands: tuple[str, ...], params: dict[str, object] | None = None) -> None:
    for command in commands:
        gateway.connection.execute(command, params, prepare=False)


@dataclass(frozen=True, kw_only=True)
class WorkflowReport(Report):
    """Jobs per second with and without a workflow, as medians of interleaved pairs.

    ``fire_ms`` is the median time from the last member's acknowledgement to the claim of the job that waits for the
    group. It is ``None`` for shapes without such a job.
    """

    shape: str
    jobs: int
    concurrency: int
    processes: int
    jobs_per_second: float
    plain_jobs_per_second: float
    ratio: float
    fire_ms: float | None
    runs: list[dict[str, float]]

    def summary(self) -> str:
        fire = "" if self.fire_ms is None else f", dependent job claimed after {self.fire_ms:.1f} ms"
        return (
            f"{self.shape}: {self.jobs_per_second:,.0f} jobs/s, baseline {self.plain_jobs_per_second:,.0f} jobs/s, "
            f"ratio {self.ratio:.2f}{fire} (median of {counted(len(self.runs), 'run')} of {self.jobs:,} jobs, "
            f"{counted(self.processes, 'process', 'processes')})"
        )


def measure_workflow(
    gateway: Gateway,
    *,
    shape: str,
    jobs: int,
    concurrency: int,
    processes: int,
    runs: int,
    log: Callable[[str], None],
) -> WorkflowReport:
    """Drain ``jobs`` no-op jobs alternately without and with a workflow, ``runs`` times each.

    ``chains`` links them into chains of ten, ``group`` puts them into one run group, ``fan-in`` adds a job that waits
    for that group, and ``blocked`` adds as many jobs that stay blocked. ``one-chain`` and ``one-sequence`` run a
    tenth of the jobs one after another.

    Raises:
        BenchError: Not every job completed.
    """
    pairs: list[dict[str, float]] = []
    config = WorkerConfig(gateway.alias, gateway.connection.info.dbname, "noop", concurrency)
    for number in range(1, runs + 1):
        plain = _drain(gateway, config, processes, jobs, None)["jobs_per_second"]
        drained = _drain(gateway, config, processes, jobs // 10 if shape in _SERIAL_SHAPES else jobs, shape)
        ratio = drained["jobs_per_second"] / plain
        pairs.append({**drained, "plain_jobs_per_second": plain, "ratio": ratio})
        log(f"run {number}: {drained['jobs_per_second']:,.0f} jobs/s, baseline {plain:,.0f}, ratio {ratio:.2f}")
    return WorkflowReport(
        shape=shape,
        jobs=jobs,
        concurrency=concurrency,
        processes=processes,
        jobs_per_second=round(median_of(pairs, "jobs_per_second")),
        plain_jobs_per_second=round(median_of(pairs, "plain_jobs_per_second")),
        ratio=round(median_of(pairs, "ratio"), 3),
        fire_ms=round(median_of(pairs, "fire_ms"), 1) if shape == "fan-in" else None,
        runs=[rounded(pair) for pair in pairs],
    )


def _drain(gateway: Gateway, config: WorkerConfig, processes: int, jobs: int, shape: str | None) -> dict[str, Any]:
    pause_queue(QUEUE, actor=_ACTOR, using=config.alias)
    _run(gateway, _DELETE_WORKFLOWS)
    seed(gateway, jobs)
    if shape is not None:
        # Enqueueing a workflow would take longer than draining it, so the seeded jobs are linked with SQL.
        SHAPES[shape](gateway, jobs)
        gateway.connection.execute(_ANALYZE, prepare=False)
    expected = jobs + (shape == "fan-in")
    with start_workers(gateway, config, processes) as workers:
        resume_queue(QUEUE, actor=_ACTOR, using=config.alias)
        notify_workers(config.alias, QUEUE)
        wait_until_completed(gateway, expected, workers)
    figures = {"jobs_per_second": expected / seconds_of_drain(gateway, expected)}
    if shape == "fan-in":
        figures["fire_ms"] = fetch_value(gateway, _FAN_IN_DELAY) * 1000
    return figures
