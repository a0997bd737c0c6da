-- purpose: list a bounded number of signals that jobs are waiting for, with their job counts and earliest deadlines
-- params:  after_tenant_id bigint, after_name text (where the previous page ended; 0 and '' at first); names int; most
--          int (edges counted per name)
-- returns: tenant_id, tenant (its name), name, edges (up to most), nearest deadline among those
-- moves:
-- locks:   none
-- index:   job_dependency_signal
-- A loose index scan: one step per name, however many jobs wait for it.
with recursive waited as (
    (
        select tenant_id, signal, 1 as number
        from pgbroker.job_dependency
        where (tenant_id, signal) > (%(after_tenant_id)s::bigint, %(after_name)s::text)
          and signal is not null
          and not satisfied
          and failed_at is null
        order by tenant_id, signal
        limit 1
    )
    union all
    select next.tenant_id, next.signal, waited.number + 1
    from waited
    cross join lateral (
        select tenant_id, signal
        from pgbroker.job_dependency
        where (job_dependency.tenant_id, job_dependency.signal) > (waited.tenant_id, waited.signal)
          and signal is not null
          and not satisfied
          and failed_at is null
        order by tenant_id, signal
        limit 1
    ) as next
    where waited.number < %(names)s::int
)
select
    waited.tenant_id, (select tenant.name from pgbroker.tenant where tenant.id = waited.tenant_id) as tenant,
    waited.signal, counted.edges, counted.deadline_at
from waited
cross join lateral (
    select count(*)::int as edges, min(deadline_at) as deadline_at
    from (
        select deadline_at
        from pgbroker.job_dependency as edge
        where edge.tenant_id = waited.tenant_id
          and edge.signal = waited.signal
          and not edge.satisfied
          and edge.failed_at is null
        limit %(most)s::int
    ) as awaited_jobs
) as counted
order by waited.tenant_id, waited.signal
