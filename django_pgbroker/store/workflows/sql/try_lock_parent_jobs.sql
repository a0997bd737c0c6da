-- purpose: like lock_parent_jobs, without waiting
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   job rows by id, shared, skipping locked rows
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[])
order by id
for key share skip locked
