-- purpose: add up the size of the arguments of a tenant's waiting jobs, as JSON text
-- params:  name text, most bigint (jobs)
-- returns: the bytes
-- moves:
-- locks:   none
-- index:   job_tenant, job_payload_pkey, tenant_name_key
select coalesce(sum((select octet_length(arguments::text) from pgbroker.job_payload where job_id = waiting.id)), 0)
from (
    {{ waiting_jobs_of_tenant }}
) as waiting
