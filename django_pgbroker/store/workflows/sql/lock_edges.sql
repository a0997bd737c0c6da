-- purpose: hold edges that are to be settled, once their jobs are held
-- params:  ids bigint[]
-- returns: id, satisfied, has_failed
-- moves:
-- locks:   the edges by id, skipping those that an acknowledge satisfies just now: it waits for the job that we hold
-- index:   job_dependency_pkey
select id, satisfied, failed_at is not null
from pgbroker.job_dependency
where id = any (%(ids)s::bigint[])
order by id
for update skip locked
