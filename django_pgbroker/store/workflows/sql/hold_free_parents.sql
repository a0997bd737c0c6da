-- purpose: as hold_parent_jobs, for a settler, which waits for nobody
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   job rows by id, shared, skipping those that others have
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[])
order by id
for key share skip locked
