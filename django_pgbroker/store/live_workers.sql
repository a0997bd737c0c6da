-- The SQL for live_workers.py: read the workers to decide which of them can take a job.


-- name: list_unstopped_workers
-- purpose: list the workers that have neither stopped nor been marked as lost
-- params:  job_type_ids bigint[] (the only types to return, because each worker can have thousands)
-- returns: id, seconds since the heartbeat, heartbeat_seconds, seconds of draining (or null), queues (JSON), paused
--          queues (JSON), job_type_ids, concurrency, running_count, full executors (JSON), heartbeat_at, whether it has
--          had a maintenance lease
-- index:   worker_live
select
    id, date_part('epoch', pgbroker.clock() - heartbeat_at), heartbeat_seconds,
    date_part('epoch', pgbroker.clock() - least(draining_at, drain_requested_at, stop_requested_at)),
    queues::text, paused_queues::text,
    array(
        select known from unnest(job_type_ids) as known
        where (select cardinality(%(job_type_ids)s::bigint[]) > 0) and (known in (select unnest(%(job_type_ids)s::bigint[]))) is true
    ),
    concurrency, running_count, coalesce(full_executors, '[]')::text, heartbeat_at, maintenance_group is not null
from pgbroker.worker
where stopped_at is null;


-- name: find_attempts_by_token
-- purpose: find the finished attempts of some jobs that had one of some fencing tokens
-- params:  ids bigint[], tokens bigint[]
-- returns: job_id, attempt, worker_id, the worker's name
-- index:   execution_pkey, worker_pkey
select job_id, attempt, worker_id, (select name from pgbroker.worker where worker.id = worker_id)
from unnest(%(ids)s::bigint[]) as wanted (id)
cross join lateral (
    select job_id, attempt, worker_id from pgbroker.execution
    where job_id = wanted.id and lease_token = any (%(tokens)s::bigint[])
    offset 0
) as found;
