-- purpose: count the waiting jobs of a tenant, up to a bound
-- params:  name text, most bigint
-- returns: the count
-- moves:
-- locks:   none
-- index:   job_tenant, tenant_name_key
select count(*)
from (
    {{ waiting_jobs_of_tenant }}
) as waiting
