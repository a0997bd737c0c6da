-- The IDs of up to "most" waiting jobs of the tenant "name". The index job_tenant leaves out the first tenant.
-- With an equality, the planner would drop the ORDER BY and could scan the table for a tenant that has few jobs.
with tenant as materialized (
    select id from pgbroker.tenant where name = %(name)s::text
)
(
    select id
    from pgbroker.job
    where tenant_id between (select id from tenant) and (select id from tenant) and tenant_id > 1
      and state <> {{ job.running }}
    order by tenant_id
    limit %(most)s::bigint
)
union all
(
    select id
    from pgbroker.job
    where (select id from tenant) = 1 and tenant_id = 1 and state <> {{ job.running }}
    limit %(most)s::bigint
)
