-- The columns of pgbroker.job_payload that can be null.
headers, correlation_id, created_by
