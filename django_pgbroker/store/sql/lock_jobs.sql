-- purpose: lock live jobs by ID
-- params:  ids bigint[]
-- returns: id, state, queue, tenant, job_type (names), priority
-- moves:
-- locks:   the jobs' rows by id, waiting for claims and other actions
-- index:   job_pkey
select {{ matched_columns }}
from pgbroker.job
where id = any (%(ids)s::bigint[])
order by id
for update
