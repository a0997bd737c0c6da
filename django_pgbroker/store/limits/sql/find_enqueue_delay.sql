-- purpose: find when a number of jobs will no longer count towards a tenant's enqueue rate
-- params:  name text, most bigint (the number of jobs)
-- returns: the seconds from now; 0 if fewer jobs count
-- moves:
-- locks:   none
-- index:   enqueue_count_tenant, tenant_name_key
select coalesce(extract(epoch from min(expires_at) - pgbroker.clock())::float8, 0)
from (
    select expires_at, sum(jobs) over (order by expires_at) as freed
    from (
        {{ recent_enqueues }}
    ) as recent
) as summed
where freed >= %(most)s::bigint
