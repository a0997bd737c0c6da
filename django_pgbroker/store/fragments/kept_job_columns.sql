-- The columns of pgbroker.job that the archive keeps unchanged.
id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, priority, max_attempts, timeout_seconds
