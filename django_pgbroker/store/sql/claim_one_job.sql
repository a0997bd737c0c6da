-- purpose: take one pending job by its id, in a paused queue too, with a lease and a fencing token; it begins at once
-- params:  id bigint, lease_seconds float8, worker_id bigint
-- returns: a ClaimedJob; no row when it is not pending, has expired, waits for limits or for its turn, or is locked
-- moves:   pending -> running
-- locks:   the job row, skipped if another holds it
-- index:   job_pkey
with candidate as materialized (
    select id
    from pgbroker.job
    where id = %(id)s::bigint
      and state = {{ job.pending }}
      and expires_at > pgbroker.clock()
      and limit_ids is null
      and sequence_id is null
    for no key update skip locked
),
claimed as (
    {{ lease_jobs(select id from candidate, pgbroker.clock()) }}
)
{{ claimed_jobs(0) }}
