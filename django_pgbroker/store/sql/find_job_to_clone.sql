-- purpose: read the values that a clone copies from a live or archived job
-- params:  id bigint
-- returns: tenant (name), arguments and headers as text, the other kept columns as a JSON object, tags; no row when the job
--          or its payload does not exist
-- moves:
-- locks:   none
-- index:   job_pkey, job_payload_pkey, archived_job_pkey, job_tag_job
-- The clone of a forwarded task has its own result ID.
select
    (select name from pgbroker.tenant where tenant.id = tenant_id), arguments::text,
    (headers #- '{pgbroker.task,result_id}')::text,
    (to_jsonb(original) - 'arguments' - 'headers' - 'run_group_id')::text,
    array(select tag from pgbroker.job_tag where job_id = %(id)s::bigint)
from (
    select {{ kept_job_columns }}, {{ kept_payload_columns }}
    from pgbroker.job
    cross join lateral (select * from pgbroker.job_payload where job_id = job.id offset 0) as payload
    where id = %(id)s::bigint
    union all
    select {{ kept_job_columns }}, {{ kept_payload_columns }}
    from pgbroker.archived_job
    where id = %(id)s::bigint
    limit 1
) as original;
