-- The SQL for enqueue.py: insert jobs on the caller's Django connection.
-- The bulk statement insert_jobs is in fragments/insert.sql.


-- name: insert_job
-- purpose: insert one job through the function whose body is the fragment insert_one_job
-- params:  spec json (a pgbroker.job_spec), arguments jsonb, headers jsonb (or null)
-- returns: id; null when the queue, job type or tenant does not exist
-- moves:   -> pending | scheduled | blocked
-- locks:   only the new rows
select pgbroker.insert_job_v1(%(spec)s::json, %(arguments)s::jsonb, %(headers)s::jsonb);


-- name: insert_tagged_job
-- purpose: like insert_job, but also store the job's tags, if any, and return its creation time
-- params:  spec json (a pgbroker.job_spec), arguments jsonb, headers jsonb (or null), tags text[]
-- returns: an array of id (null when the queue, job type or tenant does not exist) and created_at in epoch microseconds
-- moves:   -> pending | scheduled
-- locks:   only the new rows
select pgbroker.insert_tagged_job_v1(%(spec)s::json, %(arguments)s::jsonb, %(headers)s::jsonb, %(tags)s::text[]);


-- name: try_notify
-- purpose: wake a queue's workers when this transaction commits, if it has written anything
-- params:  channel text, queue text
-- returns: one row if it will notify
-- locks:   one transaction-scoped advisory lock, never waited for
-- Transactions that notify commit one at a time. With the advisory lock, only one enqueue notifies, so enqueues never wait
-- for each other's commits. A full notification queue would fail the commit.
select pg_notify(%(channel)s, %(queue)s)
where pg_current_xact_id_if_assigned() is not null
  and pg_notification_queue_usage() < 0.25::float8
  and pg_try_advisory_xact_lock(hashtext('pgbroker.notify'), 0);
