-- purpose: count the jobs that a tenant has enqueued within the period of its enqueue rate
-- params:  name text, most bigint (rows)
-- returns: the count
-- moves:
-- locks:   none
-- index:   enqueue_count_tenant, tenant_name_key
select coalesce(sum(jobs), 0)
from (
    {{ recent_enqueues }}
) as recent
