-- purpose: lock finished jobs by ID
-- params:  ids bigint[]
-- returns: id, state, queue, tenant, job_type (names), priority
-- moves:
-- locks:   the jobs' rows by id, waiting for other actions
-- index:   archived_job_pkey
select {{ matched_columns }}
from pgbroker.archived_job
where id = any (%(ids)s::bigint[])
order by id
for update
