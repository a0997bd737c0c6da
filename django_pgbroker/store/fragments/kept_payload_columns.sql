-- The columns of pgbroker.job_payload that the archive keeps.
version, arguments, {{ optional_payload_columns }}
