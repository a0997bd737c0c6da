-- purpose: find which of these jobs are still cancelled, after lock_cancelled_jobs skipped them
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:
-- index:   archived_job_pkey
select id
from pgbroker.archived_job
where id = any (%(ids)s::bigint[]) and state = {{ job.cancelled }}
