-- purpose: keep finished jobs from being redriven while their dependents are updated
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   archived rows by id, shared, skipping those that are being redriven
-- index:   archived_job_pkey
select id
from pgbroker.archived_job
where id = any (%(ids)s::bigint[])
order by id
for key share skip locked
