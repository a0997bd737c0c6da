-- purpose: hold some live jobs by their ids, whatever their states
-- params:  ids bigint[]
-- returns: id, state, queue, tenant, job_type (names), priority
-- moves:
-- locks:   the jobs' rows by id, waiting for a claim or a verb that has them
-- index:   job_pkey
select {{ matched_columns }}
from pgbroker.job
where id = any (%(ids)s::bigint[])
order by id
for update
