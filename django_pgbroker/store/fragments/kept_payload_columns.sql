-- The columns of pgbroker.job_payload that the archive keeps.
version, arguments, headers, correlation_id, created_by
