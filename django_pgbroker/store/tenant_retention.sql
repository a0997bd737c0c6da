-- The SQL for tenant_retention.py: delete history next to a legal hold, and above a tenant's quota.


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
-- index:   archived_job_tenant, execution_tenant
select case when %(parent)s::text = 'execution' then {{ has_held_row(execution) }}
    else {{ has_held_row(archived_job_finished) }}
end;


-- name: lock_unheld_jobs
-- purpose: read the next jobs of one partition, and lock those that no legal hold covers
-- params:  lower timestamptz, upper timestamptz, after bigint, batch bigint
-- returns: the last ID read (null: the partition's end), the locked IDs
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
-- locks:   the executions
-- index:   execution_pkey
select pgbroker.trim_history(%(ids)s::bigint[], '{}', '{}')
from (select set_config('pgbroker.trim_before', to_json(%(upper)s::timestamptz) #>> '{}', true) offset 0) as bounded;


-- fragment: history_bytes
-- The stored size of an archived job, after compression. This doesn't read values that are stored out of line.
(pg_column_size(arguments)::bigint + coalesce(pg_column_size(headers), 0) + coalesce(pg_column_size(result), 0))


-- fragment: history_quotas
-- The tenants that have a quota in the parameter "quotas" (Settings.history_quotas_json) and no legal hold.
select id, name, (quota ->> 0)::bigint as max_jobs, (quota ->> 1)::bigint as max_bytes
from pgbroker.tenant
cross join (select %(quotas)s::text::jsonb as quotas offset 0) as given
cross join coalesce(quotas -> name, quotas -> '*') as quota
where quota is not null and not {{ is_held(tenant.id) }}


-- name: find_next_history_quota
-- purpose: find the first tenant with a history quota, starting at an ID
-- params:  quotas text (JSON), first bigint
-- returns: id, name, max_jobs, max_bytes
-- index:   tenant_pkey
{{ history_quotas }} and id >= %(first)s::bigint
order by id
limit 1;


-- name: lock_jobs_over_quota
-- purpose: read a tenant's next finished jobs, newest first, and lock those that exceed its quota and can be deleted
-- params:  tenant_id bigint, before bigint (an ID), jobs bigint and bytes bigint (the totals of the newer jobs),
--          max_jobs bigint (or null), max_bytes bigint (or null), batch bigint, policy text (null)
-- returns: the last ID read (null: the end), the new totals of jobs and bytes, the locked IDs
-- locks:   archived rows, skipping locked rows
-- index:   archived_job_tenant, archived_job_pkey
-- The index on the tenant leaves out the first tenant, so its jobs are picked from a batch of all tenants' jobs.
with scanned as materialized (
    (
        select {{ retention_columns }}, {{ history_bytes }} as bytes
        from pgbroker.archived_job_finished
        where %(tenant_id)s::bigint > 1 and tenant_id > 1 and tenant_id >= %(tenant_id)s::bigint
          and (tenant_id, id) < (%(tenant_id)s::bigint, %(before)s::bigint)
        order by tenant_id desc, id desc
        limit %(batch)s::bigint
    )
    union all
    (
        select {{ retention_columns }}, {{ history_bytes }}
        from pgbroker.archived_job_finished
        where %(tenant_id)s::bigint = 1 and id < %(before)s::bigint
        order by id desc
        limit %(batch)s::bigint
    )
),
seen as materialized (
    select
        *,
        %(jobs)s::bigint + count(*) over newer > %(max_jobs)s::bigint
            or %(bytes)s::bigint + sum(bytes) over newer > %(max_bytes)s::bigint as is_over_quota
    from scanned
    where tenant_id = %(tenant_id)s::bigint
    window newer as (order by id desc)
),
{{ retention_actions }}
select
    (select min(id) from scanned having count(*) = %(batch)s::bigint),
    %(jobs)s::bigint + (select count(*) from seen),
    %(bytes)s::bigint + (select coalesce(sum(bytes), 0)::bigint from seen),
    array(
        select id
        from pgbroker.archived_job
        where id = any (array(select id from action where deletes_job))
          and state between {{ job.completed }} and {{ job.expired }} and finished_at < {{ days_ago(1) }}
        for update skip locked
    );
