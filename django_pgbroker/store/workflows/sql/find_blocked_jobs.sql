-- purpose: find which of these jobs are still blocked, after lock_blocked_jobs skipped them
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[]) and {{ is_blocked }}
