-- Whether the worker can run the payload version of the row "job". The parameter versions has the newest version of each
-- job type in job_type_ids, by position. A type without an entry has no limit.
(
    (select version from pgbroker.job_payload where job_payload.job_id = job.id)
    > (%(versions)s::bigint[])[array_position(%(job_type_ids)s::bigint[], job.job_type_id)]
) is not true
