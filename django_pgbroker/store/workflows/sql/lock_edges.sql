-- purpose: lock edges for an update, after their jobs
-- params:  ids bigint[]
-- returns: id, satisfied, has_failed
-- moves:
-- locks:   the edges by id, skipping those that an acknowledgement is satisfying, because it may wait for a job that
--          the caller has locked
-- index:   job_dependency_pkey
select id, satisfied, failed_at is not null
from pgbroker.job_dependency
where id = any (%(ids)s::bigint[])
order by id
for update skip locked
