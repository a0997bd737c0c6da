-- purpose: read the type, tenant, state and enqueue time of live and finished jobs in one snapshot
-- params:  ids bigint[]
-- returns: id, state, created_at, job_type, tenant
-- moves:
-- locks:   none
-- index:   job_pkey, archived_job_pkey
select
    found.id, state, found.created_at,
    (select name from pgbroker.job_type where job_type.id = job_type_id),
    (select name from pgbroker.tenant where tenant.id = tenant_id)
from (
    select id, job_type_id, tenant_id, state, created_at from pgbroker.job where id = any (%(ids)s::bigint[])
    union all
    select id, job_type_id, tenant_id, state, created_at from pgbroker.archived_job where id = any (%(ids)s::bigint[])
) as found
