-- purpose: read the metrics that don't belong to one queue
-- params:  bound bigint (rows read per count), heartbeats int (after which a worker is lost)
-- returns: the fields of ClusterMetrics
-- moves:
-- locks:   none
-- index:   worker_live, job_running, schedule_due, schedule_failing
select
    count(*),
    coalesce(sum(concurrency), 0),
    coalesce(sum(running_count), 0),
    max(claim_p99_seconds),
    case when has_sequence_privilege('pgbroker.job_id_seq', 'select, usage') then
        coalesce(pg_sequence_last_value('pgbroker.job_id_seq'), 0)
    end,
    (
        select count(*) filter (where lease_expires_at < pgbroker.clock())
        from (
            select lease_expires_at from pgbroker.job where state = {{ job.running }} order by id limit %(bound)s::bigint
        ) as running
    ),
    (select count(*) from (select from pgbroker.archived_job_dead order by id limit %(bound)s::bigint) as dead),
    (
        select greatest(date_part('epoch', pgbroker.clock()) - date_part('epoch', min(next_run_at)), 0)
        from (
            (select next_run_at from pgbroker.schedule where is_enabled and removed_at is null order by wake_at limit 100)
            union all
            (select next_run_at from pgbroker.schedule where is_enabled and removed_at is null and failures > 0 order by id limit 100)
        ) as due
    ),
    (select count(*) from pgbroker.breaker where state > {{ breaker.closed }}),
    (select greatest(date_part('epoch', pgbroker.clock() - coalesce(max(sampled_at), min(created_at))), 0) from pgbroker.queue)
from pgbroker.worker
where stopped_at is null and heartbeat_at >= pgbroker.clock() - %(heartbeats)s::int * heartbeat_seconds * interval '1 second'
