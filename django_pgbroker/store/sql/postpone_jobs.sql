-- purpose: postpone jobs, except those that would expire first
-- params:  ids bigint[], run_at timestamptz
-- returns: id
-- moves:   pending -> scheduled
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_pkey
update pgbroker.job as job
set state = {{ job.scheduled }},
    available_at = %(run_at)s::timestamptz,
    claim_order = {{ claim_order(%(run_at)s::timestamptz, priority, {{ queue_ageing }}) }}
where id = any (%(ids)s::bigint[]) and state in ({{ job.pending }}, {{ job.scheduled }}) and expires_at > %(run_at)s::timestamptz
returning id
