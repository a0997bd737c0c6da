-- purpose: hold jobs that were cancelled because of what they waited for, to bring them back
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   archived rows by id, skipping those that a verb or a settler has
-- index:   archived_job_pkey
select id
from pgbroker.archived_job
where id = any (%(ids)s::bigint[]) and state = {{ job.cancelled }}
order by id
for update skip locked
