-- purpose: lock the jobs whose handler has never been called, so that no worker claims them before the caller commits
-- params:  ids bigint[]
-- returns: id, the seconds since it was enqueued, the seconds until it expires (null: never)
-- moves:
-- locks:   the jobs' rows in ID order, waiting for a claim or an action that has them
-- index:   job_pkey
select
    id, extract(epoch from pgbroker.clock() - created_at)::float8,
    extract(epoch from nullif(expires_at, 'infinity') - pgbroker.clock())::float8
from pgbroker.job
where id = any (%(ids)s::bigint[])
  and state <> {{ job.running }}
  and attempt + snoozes + interruptions + lapses = 0
  and not is_tracked
order by id
for no key update
