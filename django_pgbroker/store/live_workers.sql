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
