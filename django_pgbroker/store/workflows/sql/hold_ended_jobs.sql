-- purpose: keep finished parents finished while their dependants are told: a redrive waits so long
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   archived rows by id, shared, skipping those that a redrive has
-- index:   archived_job_pkey
select id
from pgbroker.archived_job
where id = any (%(ids)s::bigint[])
order by id
for key share skip locked
