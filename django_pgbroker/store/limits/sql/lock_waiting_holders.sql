-- purpose: lock the waiting jobs that a duplicate may change, so that they neither start nor expire before the caller commits
-- params:  ids bigint[], replaced bigint[] (those of ids that may get new arguments)
-- returns: id
-- moves:
-- locks:   the jobs' rows in ID order, waiting for claims and other actions
-- index:   job_pkey
select id
from pgbroker.job
where id = any (%(ids)s::bigint[])
  and state <> {{ job.running }}
  and (expires_at < 'infinity' or id = any (%(replaced)s::bigint[]) and not {{ has_started }})
order by id
for no key update
