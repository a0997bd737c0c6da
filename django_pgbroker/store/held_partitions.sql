-- The SQL for held_partitions.py: find the old partitions that a legal hold keeps, and delete other tenants' rows in them.


-- fragment: finished_in_bounds
-- Selects one partition by its bounds, because runtime roles have no privileges on partitions.
finished_at >= (select coalesce(%(lower)s::timestamptz, '-infinity'))
and finished_at < (select coalesce(%(upper)s::timestamptz, '-infinity'))


-- fragment: has_held_row
-- Whether a partition has a row of a held tenant. The indexes on the tenant leave out the first tenant.
-- With an equality, the planner would drop the ORDER BY and could scan the partition for a tenant that has no rows.
-- $1: the partition's parent
exists (
    select
    from pgbroker.legal_hold as hold
    where case when hold.tenant_id = 1 then exists (select from pgbroker.$1 where tenant_id = 1 and {{ finished_in_bounds }})
    else (
        select true
        from pgbroker.$1
        where tenant_id between hold.tenant_id and hold.tenant_id and tenant_id > 1 and {{ finished_in_bounds }}
        order by tenant_id
        limit 1
    ) end
)


-- name: is_partition_held
-- purpose: find whether a history partition has a row of a tenant under a legal hold
-- params:  parent text, lower timestamptz, upper timestamptz
-- returns: true or false
-- moves:
-- locks:   none
-- index:   archived_job_tenant, execution_tenant
select case when %(parent)s::text = 'execution' then {{ has_held_row(execution) }}
    else {{ has_held_row(archived_job_finished) }}
end;


-- name: lock_unheld_jobs
-- purpose: read the next jobs of one partition, and lock those that no legal hold covers
-- params:  lower timestamptz, upper timestamptz, after bigint, batch bigint
-- returns: the last ID read (null: the partition's end), the locked IDs
-- moves:
-- locks:   archived rows, skipping locked rows
-- index:   archived_job_pkey
with seen as materialized (
    select id, tenant_id
    from pgbroker.archived_job_finished
    where id > %(after)s::bigint and {{ finished_in_bounds }}
    order by id
    limit %(batch)s::bigint
)
select
    (select max(id) from seen having count(*) = %(batch)s::bigint),
    array(
        select id
        from pgbroker.archived_job
        where id = any (array(select id from seen where not {{ is_held(seen.tenant_id) }}))
          and state between {{ job.completed }} and {{ job.expired }} and {{ finished_in_bounds }}
        for update skip locked
    );


-- name: find_unheld_executions
-- purpose: read the next executions of one partition, and return the jobs of those that no legal hold covers
-- params:  lower timestamptz, upper timestamptz, after bigint (a job ID), batch bigint
-- returns: the last job ID read (null: the partition's end), the job IDs
-- moves:
-- locks:   none
-- index:   execution_pkey
with seen as materialized (
    select job_id, tenant_id
    from pgbroker.execution
    where job_id > %(after)s::bigint and {{ finished_in_bounds }}
    order by job_id
    limit %(batch)s::bigint
)
select
    (select max(job_id) from seen having count(*) = %(batch)s::bigint),
    array(select distinct job_id from seen where not {{ is_held(seen.tenant_id) }});


-- name: trim_executions
-- purpose: delete the executions of some jobs up to a time. The setting lasts until the transaction ends.
-- params:  ids bigint[], upper timestamptz
-- returns: nothing
-- moves:
-- locks:   the executions
-- index:   execution_pkey
select pgbroker.trim_history(%(ids)s::bigint[], '{}', '{}')
from (select set_config('pgbroker.trim_before', to_json(%(upper)s::timestamptz) #>> '{}', true) offset 0) as bounded;
