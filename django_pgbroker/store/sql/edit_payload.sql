-- purpose: replace what a waiting job carries
-- params:  id bigint, arguments jsonb, version int
-- returns: the arguments before, as JSON text; no row when the job runs or is gone
-- moves:   parked -> pending
-- locks:   the payload's row; the caller holds the job's
-- index:   job_payload_pkey, job_pkey
-- A job that is parked on a key is woken, because its new arguments may need other keys.
with before as materialized (
    select job_id, arguments::text as arguments
    from pgbroker.job_payload
    where job_id = %(id)s::bigint
),
edited as (
    update pgbroker.job_payload
    set arguments = %(arguments)s::jsonb, version = %(version)s::int
    where job_id = %(id)s::bigint
),
woken as (
    update pgbroker.job
    set state = {{ job.pending }}, parked_reason = null, parked_on = null
    where id = %(id)s::bigint and parked_on > 0
)
select arguments from before
