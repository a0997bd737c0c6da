-- purpose: lease one pending job by its ID, even in a paused queue, and mark it as started
-- params:  id bigint, lease_seconds float8, worker_id bigint
-- returns: a ClaimedJob; no row when it is not pending, has expired, is locked or just changed, or is left to admit_jobs
-- moves:   pending -> running
-- locks:   the job row, skipped if it is locked
-- index:   job_pkey
with candidate as materialized (
    select {{ candidate_columns }}
    from pgbroker.job
    where id = %(id)s::bigint
      and state = {{ job.pending }}
      and expires_at > pgbroker.clock()
    for no key update skip locked
),
claimed as (
    {{ lease_jobs(ctid = (select row_version from candidate where not is_limited), pgbroker.clock()) }}
)
{{ claimed_jobs(0, null) }}
where {{ hand_over(array(select id from candidate where is_limited), 1, 1, 0) }}
