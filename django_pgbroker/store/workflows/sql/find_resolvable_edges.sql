-- purpose: find the deferred edges whose job or run group now exists, among the next ones by ID
-- params:  after bigint (an edge; 0 at first); batch int
-- returns: id and job_id of the edge, tenant, run_group_id of its job (or null), job_id or run_group_id of its target;
--          then one row with only the last edge ID scanned (or null)
-- moves:
-- locks:
-- index:   job_dependency_wanted, job_name_member, job_name_key, run_group_name_key
with looked_at as materialized (
    select id, job_id, tenant_id, wanted, wanted ->> 'key' as key, wanted ->> 'group' as group_name, wanted ->> 'name' as name
    from pgbroker.job_dependency
    where id > %(after)s::bigint
      and wanted is not null
      and not satisfied
      and failed_at is null
      and (deadline_at is null or deadline_at > (select pgbroker.clock()))
    order by id
    limit %(batch)s::int
)
select
    edge.id,
    edge.job_id,
    (select tenant.name from pgbroker.tenant where tenant.id = edge.tenant_id),
    coalesce(
        (select job.run_group_id from pgbroker.job where job.id = edge.job_id),
        (select archived_job.run_group_id from pgbroker.archived_job where archived_job.id = edge.job_id limit 1)
    ),
    found.job_id,
    found.run_group_id
from looked_at as edge
cross join lateral (
    (
        select named.job_id, null::bigint as run_group_id
        from pgbroker.job_name as named
        where edge.wanted ? 'key'
          and named.tenant_id = edge.tenant_id
          and named.run_group_id is null
          and named.name = edge.key
    )
    union all
    (
        select named.job_id, null
        from pgbroker.job_name as named
        where edge.wanted ? 'group'
          and named.run_group_id = (
              select run_group.id
              from pgbroker.run_group
              where run_group.tenant_id = edge.tenant_id and run_group.name = edge.group_name
          )
          and named.name = edge.name
    )
    union all
    (
        select null, run_group.id
        from pgbroker.run_group
        where edge.wanted ->> 'kind' = 'group'
          and run_group.tenant_id = edge.tenant_id
          and run_group.name = edge.name
    )
    offset 0
) as found
union all
select max(id), null, null, null, null, null
from looked_at
