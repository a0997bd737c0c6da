-- The SQL for history_quotas.py: delete the finished jobs that exceed a tenant's quota.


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
-- moves:
-- locks:   none
-- index:   tenant_pkey
{{ history_quotas }} and id >= %(first)s::bigint
order by id
limit 1;


-- name: lock_jobs_over_quota
-- purpose: read a tenant's next finished jobs, newest first, and lock those that exceed its quota and can be deleted
-- params:  tenant_id bigint, before bigint (an ID), jobs bigint and bytes bigint (the totals of the newer jobs),
--          max_jobs bigint (or null), max_bytes bigint (or null), batch bigint, policy text (null)
-- returns: the last ID read (null: the end), the new totals of jobs and bytes, the locked IDs
-- moves:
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
