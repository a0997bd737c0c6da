-- purpose: have jobs start later; one that expires before that stays as it is
-- params:  ids bigint[], run_at timestamptz
-- returns: id
-- moves:   pending -> scheduled
-- locks:   the jobs' rows, which the caller holds
-- index:   job_pkey
update pgbroker.job as job
set state = {{ job.scheduled }},
    available_at = %(run_at)s::timestamptz,
    claim_order = {{ claim_order(%(run_at)s::timestamptz, priority, {{ queue_ageing }}) }}
where id = any (%(ids)s::bigint[]) and state in ({{ job.pending }}, {{ job.scheduled }}) and expires_at > %(run_at)s::timestamptz
returning id
