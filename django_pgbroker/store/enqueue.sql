-- The SQL for enqueue.py: insert jobs on the caller's Django connection.
-- The bulk statement insert_jobs is in fragments/insert.sql.


-- name: insert_job
-- purpose: insert one job through the function whose body is the fragment insert_one_job
-- params:  spec json (a pgbroker.job_spec), arguments jsonb, headers jsonb (or null)
-- returns: id; null when the queue, job type or tenant does not exist
-- moves:   -> pending | scheduled | blocked
-- locks:   only the new rows
-- index:
select pgbroker.insert_job_v1(%(spec)s::json, %(arguments)s::jsonb, %(headers)s::jsonb);


-- name: insert_tagged_job
-- purpose: like insert_job, but also store the job's tags, if any, and return its creation time
-- params:  spec json (a pgbroker.job_spec), arguments jsonb, headers jsonb (or null), tags text[]
-- returns: an array of id (null when the queue, job type or tenant does not exist) and created_at in epoch microseconds
-- moves:   -> pending | scheduled
-- locks:   only the new rows
-- index:
select pgbroker.insert_tagged_job_v1(%(spec)s::json, %(arguments)s::jsonb, %(headers)s::jsonb, %(tags)s::text[]);
