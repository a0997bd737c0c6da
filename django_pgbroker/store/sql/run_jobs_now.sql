-- purpose: make scheduled jobs due at once
-- params:  ids bigint[]
-- returns: id
-- moves:   scheduled -> pending
-- locks:   the jobs' rows, which the caller holds
-- index:   job_pkey
-- 'state = 2' would lure the planner into the index of all scheduled jobs.
update pgbroker.job as job
set state = {{ job.pending }},
    available_at = pgbroker.clock(),
    claim_order = {{ claim_order(pgbroker.clock(), priority, {{ queue_ageing }}) }}
where id = any (%(ids)s::bigint[]) and state not in ({{ job.pending }}, {{ job.running }}, {{ job.blocked }}, {{ job.parked }})
returning id
