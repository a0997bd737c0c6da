-- Whether the worker can run the row "job", whose payload version is $1. The parameter versions has the newest version of
-- each job type in job_type_ids, by position. A type without an entry has no limit.
($1 > (%(versions)s::bigint[])[array_position(%(job_type_ids)s::bigint[], job.job_type_id)]) is not true
