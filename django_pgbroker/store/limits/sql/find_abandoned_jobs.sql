-- purpose: find the jobs that were cancelled or have expired, and so don't hold a key for the rest of its period
-- params:  ids bigint[]
-- returns: id
-- moves:
-- locks:   none
-- index:   job_pkey, archived_job_pkey
select id from pgbroker.job
where id = any (%(ids)s::bigint[]) and state <> {{ job.running }} and expires_at <= pgbroker.clock()
union all
select id from pgbroker.archived_job
where id = any (%(ids)s::bigint[]) and state in ({{ job.cancelled }}, {{ job.expired }})
