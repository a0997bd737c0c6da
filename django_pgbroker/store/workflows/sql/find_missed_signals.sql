-- purpose: find edges that still wait for a sent signal, among a bounded number of awaited signal names
-- params:  after_tenant_id bigint, after_name text (where the previous scan ended; 0 and '' at first); names int; batch
--          int
-- returns: tenant_id and name of each signal checked, and the ID of an edge to satisfy (or null)
-- moves:
-- locks:
-- index:   job_dependency_signal, signal_name_key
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
select waited.tenant_id, waited.signal, missed.id
from waited
left join lateral (
    select edge.id
    from pgbroker.job_dependency as edge
    where edge.tenant_id = waited.tenant_id
      and edge.signal = waited.signal
      and not edge.satisfied
      and edge.failed_at is null
      and exists (
          select
          from pgbroker.signal
          where signal.tenant_id = waited.tenant_id and signal.name = waited.signal
          offset 0
      )
    limit %(batch)s::int
) as missed on true
order by waited.tenant_id, waited.signal
