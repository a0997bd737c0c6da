"""What turns seeded jobs into a workflow, by SQL: to enqueue them would take longer than their drain."""

from collections.abc import Callable

from django_pgbroker.bench.scratch import JOB_TYPE, QUEUE, add_jobs
from django_pgbroker.store.gateway import Gateway

#: The number of jobs in a chain.
LENGTH = 10

_FORGET = (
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


def forget_workflows(gateway: Gateway) -> None:
    """Empty the tables of dependencies and run groups."""
    _run(gateway, _FORGET)


def make_chains(gateway: Gateway, _jobs: int) -> None:
    """Link the pending jobs into chains of ten."""
    tie, block = _CHAIN
    _run(gateway, (tie,), {"length": LENGTH})
    _run(gateway, (block,))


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
}


def make_shape(gateway: Gateway, shape: str, jobs: int) -> None:
    """Turn seeded jobs into one of ``SHAPES`` with SQL. Enqueueing a workflow would take longer than draining it."""
    SHAPES[shape](gateway, jobs)
    gateway.connection.execute(_ANALYZE, prepare=False)


def _run(gateway: Gateway, commands: tuple[str, ...], params: dict[str, object] | None = None) -> None:
    for command in commands:
        gateway.connection.execute(command, params, prepare=False)
