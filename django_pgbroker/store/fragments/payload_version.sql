-- Look up the payload version of the row "job".
(select version from pgbroker.job_payload where job_payload.job_id = job.id)
