-- purpose: find the tenant, type, run group and payload file of live and archived jobs
-- params:  ids bigint[]
-- returns: id, tenant_id, job type (name), run_group_id, file name
-- moves:
-- locks:   none
-- index:   job_pkey, job_payload_pkey, archived_job_pkey
select
    id, tenant_id, (select name from pgbroker.job_type where job_type.id = job_type_id), run_group_id,
    arguments ->> 'pgbroker.file'
from ({{ stored_jobs(%(ids)s::bigint[]) }}) as stored
