-- purpose: lock jobs that were cancelled by a failed dependency, to restore them
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   archived rows by id, skipping those locked by an action or another dependency update
-- index:   archived_job_pkey
select id
from pgbroker.archived_job
where id = any (%(ids)s::bigint[]) and state = {{ job.cancelled }}
order by id
for update skip locked
