-- purpose: read the values that live or archived jobs were enqueued with
-- params:  ids bigint[]
-- returns: id, job_type (name), version, arguments and headers as text, run_group_id
-- moves:
-- locks:   none
-- index:   job_pkey, job_payload_pkey, archived_job_pkey
select
    id, (select name from pgbroker.job_type where job_type.id = job_type_id), version, arguments::text, headers::text,
    run_group_id
from (
    {{ stored_jobs(%(ids)s::bigint[]) }}
) as stored
where arguments is not null
