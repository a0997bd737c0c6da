-- Add executions to the statistics of this minute.
-- $1: a FROM item with worker_id, queue_id, job_type_id, outcome, and waited and ran in microseconds
insert into pgbroker.stat_minute as stat (
    minute, worker_id, queue_id, job_type_id, outcome, wait_bucket, run_bucket,
    jobs, wait_microseconds, run_microseconds
)
select
    date_trunc('minute', pgbroker.clock()), coalesce(worker_id, 0), queue_id, job_type_id, outcome, wait_bucket,
    run_bucket, count(*), sum(waited), sum(ran)
from $1
cross join lateral (
    select {{ duration_bucket(waited) }} as wait_bucket, {{ duration_bucket(ran) }} as run_bucket
) as bucket
group by 2, 3, 4, 5, 6, 7
order by 2, 3, 4, 5, 6, 7
on conflict (minute, worker_id, queue_id, job_type_id, outcome, wait_bucket, run_bucket) do update
set jobs = stat.jobs + excluded.jobs,
    wait_microseconds = stat.wait_microseconds + excluded.wait_microseconds,
    run_microseconds = stat.run_microseconds + excluded.run_microseconds
