-- Lease locked jobs to a worker and return the columns that claimed_jobs reads.
-- $1: the condition that selects them, $2: the value of started_at
-- A statement that locks the jobs itself must select them by ctid. That skips a job that changed between the snapshot and
-- the lock, whose payload would be read as it was before.
-- The random part of a token fills the gap between two values of the sequence, which a restore can set back.
update pgbroker.job as job
set state = {{ job.running }},
    attempt = attempt + 1,
    lease_token = nextval('pgbroker.lease_token_seq') + (random() * 1048575)::bigint,
    leased_at = pgbroker.clock(),
    lease_expires_at = pgbroker.clock() + %(lease_seconds)s::float8 * interval '1 second',
    started_at = $2,
    worker_id = %(worker_id)s::bigint
where $1
returning id, lease_token, job_type_id, tenant_id, queue_id, attempt, max_attempts, priority, timeout_seconds, interruptions,
    snoozes, deaths, run_group_id, claim_order, deadline_at, started_at, created_at, suspicion
