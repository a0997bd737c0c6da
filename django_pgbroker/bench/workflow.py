"""What dependencies and run groups cost: the same jobs drained with and without them, in turns."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from django_pgbroker.bench.crew import start_crew, wait_until_completed
from django_pgbroker.bench.floor import seconds_of_drain
from django_pgbroker.bench.report import Report, conditions, middle, rounded
from django_pgbroker.bench.scratch import QUEUE, scratch_database, seed
from django_pgbroker.bench.shapes import forget_workflows, make_shape
from django_pgbroker.bench.worker_process import Assignment
from django_pgbroker.domain.plurals import counted
from django_pgbroker.operations.queues import pause_queue, resume_queue
from django_pgbroker.runtime.announcer import announce
from django_pgbroker.store.gateway import Gateway

_ACTOR = "pgbroker_bench"

#: The time from the last member's acknowledgement to the claim of the job that waits for the group.
_FIRE = """
select extract(epoch from (select leased_at from pgbroker.execution where job_id = edge.job_id) - (
    select max(finished_at) from pgbroker.archived_job where run_group_id = edge.depends_on_group_id
))::float8
from pgbroker.job_dependency as edge
where depends_on_group_id is not null
"""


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
    alias: str,
    *,
    shape: str,
    jobs: int,
    concurrency: int,
    processes: int,
    runs: int,
    tell: Callable[[str], None] = lambda _: None,
) -> WorkflowReport:
    """Drain ``jobs`` no-op jobs alternately without and with a workflow, ``runs`` times each.

    ``chains`` links them into chains of ten, ``group`` puts them into one run group, ``fan-in`` adds a job that waits
    for that group, and ``blocked`` adds as many jobs that stay blocked.

    Raises:
        BenchError: Not every job completed.
    """
    pairs: list[dict[str, float]] = []
    with scratch_database(alias) as gateway:
        assignment = Assignment(alias, gateway.connection.info.dbname, "noop", concurrency)
        for number in range(1, runs + 1):
            plain = _drain(gateway, assignment, processes, jobs, None)["jobs_per_second"]
            drained = _drain(gateway, assignment, processes, jobs, shape)
            ratio = drained["jobs_per_second"] / plain
            pairs.append({**drained, "plain_jobs_per_second": plain, "ratio": ratio})
            tell(f"run {number}: {drained['jobs_per_second']:,.0f} jobs/s, baseline {plain:,.0f}, ratio {ratio:.2f}")
        about = conditions(gateway)
    return WorkflowReport(
        **about,
        shape=shape,
        jobs=jobs,
        concurrency=concurrency,
        processes=processes,
        jobs_per_second=round(middle(pairs, "jobs_per_second")),
        plain_jobs_per_second=round(middle(pairs, "plain_jobs_per_second")),
        ratio=round(middle(pairs, "ratio"), 3),
        fire_ms=round(middle(pairs, "fire_ms"), 1) if shape == "fan-in" else None,
        runs=[rounded(pair) for pair in pairs],
    )


def _drain(gateway: Gateway, assignment: Assignment, processes: int, jobs: int, shape: str | None) -> dict[str, Any]:
    pause_queue(QUEUE, actor=_ACTOR, using=assignment.alias)
    forget_workflows(gateway)
    seed(gateway, jobs)
    if shape is not None:
        make_shape(gateway, shape, jobs)
    expected = jobs + (shape == "fan-in")
    with start_crew(gateway, assignment, processes) as members:
        resume_queue(QUEUE, actor=_ACTOR, using=assignment.alias)
        announce(assignment.alias, QUEUE)
        wait_until_completed(gateway, expected, members)
    figures = {"jobs_per_second": expected / seconds_of_drain(gateway, expected)}
    if shape == "fan-in":
        [(seconds,)] = gateway.connection.execute(_FIRE, prepare=False).fetchall()
        figures["fire_ms"] = float(seconds) * 1000
    return figures
