-- purpose: make every change to a running job's row in advance, so that none follows its handler's snapshot
-- params:  id bigint, token bigint, lease_seconds float8
-- returns: nothing; changes nothing when the lease is lost
-- moves:
-- locks:   the job's row, waited for
-- index:   job_pkey
-- The progress of an earlier attempt is deleted, because the worker would update that row too.
with extended as (
    update pgbroker.job
    set started_at = pgbroker.clock(), lease_expires_at = {{ extended_lease(pgbroker.clock()) }}, is_tracked = true
    where id = %(id)s::bigint and state = {{ job.running }} and lease_token = %(token)s::bigint
    returning id
)
delete from pgbroker.job_progress
where job_id = (select id from extended)
