-- purpose: make scheduled jobs due at once
-- params:  ids bigint[]
-- returns: id
-- moves:   scheduled -> pending
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_pkey
-- "state = scheduled" would let the planner scan the partial index of all scheduled jobs.
update pgbroker.job as job
set state = {{ job.pending }},
    available_at = pgbroker.clock(),
    claim_order = {{ claim_order(pgbroker.clock(), priority, {{ queue_ageing }}) }}
where id = any (%(ids)s::bigint[]) and state not in ({{ job.pending }}, {{ job.running }}, {{ job.blocked }}, {{ job.parked }})
returning id
