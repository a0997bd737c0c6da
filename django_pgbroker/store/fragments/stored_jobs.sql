-- The live and archived jobs with the IDs in the bigint[] $1, and their payloads.
select id, tenant_id, job_type_id, run_group_id, null::bigint as fingerprint, payload.*
from pgbroker.job
left join lateral (select arguments, headers, version from pgbroker.job_payload where job_id = job.id offset 0) as payload on true
where id = any ($1)
union all
select id, tenant_id, job_type_id, run_group_id, fingerprint, arguments, headers, version
from pgbroker.archived_job
where id = any ($1)
