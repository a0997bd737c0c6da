-- purpose: read what a clone copies from a live or archived job
-- params:  id bigint
-- returns: tenant (name), version, priority, max_attempts, timeout_seconds (null if it was archived without one),
--          correlation_id, arguments and headers as text; no row when the job or its payload does not exist
-- moves:
-- locks:   none
-- index:   job_pkey, job_payload_pkey, archived_job_pkey
select
    (select name from pgbroker.tenant where tenant.id = tenant_id), version, priority, max_attempts, timeout_seconds,
    correlation_id, arguments::text, headers::text
from (
    select tenant_id, version, priority, max_attempts, timeout_seconds, correlation_id, arguments, headers
    from pgbroker.job
    cross join lateral (select * from pgbroker.job_payload where job_id = job.id offset 0) as payload
    where id = %(id)s::bigint
    union all
    select tenant_id, version, priority, max_attempts, timeout_seconds, correlation_id, arguments, headers
    from pgbroker.archived_job
    where id = %(id)s::bigint
    limit 1
) as original;
