-- purpose: lock finished jobs without waiting
-- params:  ids bigint[]
-- returns: id, state, queue, tenant, job_type (names), priority
-- moves:
-- locks:   archived rows, skipping locked rows
-- index:   archived_job_pkey
select {{ matched_columns }}
from pgbroker.archived_job
where id = any (%(ids)s::bigint[])
order by id
for update skip locked
