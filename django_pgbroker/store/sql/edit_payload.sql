-- purpose: replace a waiting job's arguments
-- params:  id bigint, arguments jsonb, version int
-- returns: the old arguments as JSON text; no row if the job is gone
-- moves:   parked -> pending
-- locks:   the payload's row; the caller has locked the job's
-- index:   job_payload_pkey, job_pkey
-- A job that is parked on a key is woken, because its new arguments may need other keys. Any other job is rewritten
-- unchanged, so that a claim with an older snapshot skips it (see lease_jobs).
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
    set {{ unpark }}
    where id = %(id)s::bigint and parked_on > 0
),
touched as (
    update pgbroker.job set priority = priority where id = %(id)s::bigint and (parked_on > 0) is not true
)
select arguments from before
