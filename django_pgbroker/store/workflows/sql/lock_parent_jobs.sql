-- purpose: keep live jobs from finishing, for example while their dependents are redriven
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   job rows by id, shared, waiting for an acknowledgement
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[])
order by id
for key share
