-- purpose: change the priority of waiting jobs
-- params:  ids bigint[], priority int
-- returns: id; no row for a job that has this priority already
-- moves:
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_pkey
update pgbroker.job as job
set priority = %(priority)s::int,
    claim_order = {{ claim_order(available_at, %(priority)s::int, {{ queue_ageing }}) }}
where id = any (%(ids)s::bigint[]) and state <> {{ job.running }} and priority <> %(priority)s::int
returning id
