-- Lease locked jobs to a worker and return the first columns of a ClaimedJob.
-- $1: a query for their IDs, $2: the value of started_at
update pgbroker.job as job
set state = {{ job.running }},
    attempt = attempt + 1,
    lease_token = nextval('pgbroker.lease_token_seq'),
    leased_at = pgbroker.clock(),
    lease_expires_at = pgbroker.clock() + %(lease_seconds)s::float8 * interval '1 second',
    started_at = $2,
    worker_id = %(worker_id)s::bigint
where id = any (array($1))
returning id, lease_token, job_type_id, tenant_id, queue_id, attempt, max_attempts, priority, timeout_seconds, interruptions,
    snoozes, deaths, run_group_id,
    extract(epoch from claim_order)::float8 as claim_order, extract(epoch from deadline_at)::float8 as deadline_at,
    started_at is not null as has_begun
