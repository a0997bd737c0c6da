-- Lease locked jobs to a worker and return the columns that claimed_jobs reads.
-- $1: the condition that selects them, $2: the value of started_at
-- A statement that locks the jobs itself must select them by ctid. That skips a job that changed between the snapshot and
-- the lock, whose payload would be read as it was before.
update pgbroker.job as job
{{ set_lease($2) }}
where $1
returning id, lease_token, job_type_id, tenant_id, queue_id, attempt, max_attempts, priority, timeout_seconds, interruptions,
    snoozes, deaths, run_group_id, claim_order, deadline_at, started_at, created_at, suspicion
