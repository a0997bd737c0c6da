-- purpose: make parked jobs pending, whatever their parked reason
-- params:  ids bigint[]
-- returns: id
-- moves:   parked -> pending
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_pkey
-- "state = parked" would let the planner scan the partial index of all parked jobs.
update pgbroker.job
set {{ unpark }}
where id = any (%(ids)s::bigint[]) and state > {{ job.blocked }}
returning id
