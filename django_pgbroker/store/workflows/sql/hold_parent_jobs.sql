-- purpose: keep live jobs from ending while others that wait for them come back
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   job rows by id, shared, waiting for an acknowledge that has them
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[])
order by id
for key share
