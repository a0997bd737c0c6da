-- Shared fragments for execution statistics and queue samples.


-- fragment: add_to_minute
-- Like count_executions, for rows that can stand for several executions. $2, $3, $4: their number, wait and run time
insert into pgbroker.stat_minute as stat (
    minute, worker_id, queue_id, job_type_id, outcome, wait_bucket, run_bucket,
    jobs, wait_microseconds, run_microseconds
)
select
    date_trunc('minute', pgbroker.clock()), coalesce(worker_id, 0), queue_id, job_type_id, outcome, wait_bucket,
    run_bucket, $2, $3, $4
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


-- fragment: add_to_totals
-- Add to the running totals. $1: a FROM item with the columns of stat_total
insert into pgbroker.stat_total as total (queue_id, job_type_id, measure, bucket, jobs, microseconds)
select queue_id, job_type_id, measure, bucket, sum(jobs), sum(microseconds)
from $1
group by 1, 2, 3, 4
order by 1, 2, 3, 4
on conflict (queue_id, job_type_id, measure, bucket) do update
set jobs = total.jobs + excluded.jobs, microseconds = total.microseconds + excluded.microseconds


-- fragment: count_executions
-- Add executions to the statistics of this minute.
-- $1: a FROM item with worker_id, queue_id, job_type_id, outcome, and waited and ran in microseconds
{{ add_to_minute($1, count(*), sum(waited), sum(ran)) }}


-- fragment: duration_bucket
-- The histogram bucket of a duration. $1: microseconds
width_bucket($1, '{1000,2000,4000,8000,16000,32000,64000,128000,256000,512000,1024000,2048000,4096000,8192000,16384000,32768000,65536000,131072000,262144000,524288000,1048576000,2097152000,4194304000,8388608000,16777216000,33554432000,67108864000}'::bigint[])


-- fragment: last_summarized_minute
-- The latest minute of stat_minute that stat_summary includes.
coalesce(
    (select starts_at from pgbroker.stat_summary where step_seconds = 60 and queue_id = 0 order by starts_at desc limit 1),
    '-infinity'
)


-- fragment: minute_totals
-- The minutes $1 to $2 of stat_minute, with the columns of stat_total. The sums are exact, so they never decrease.
select queue_id, job_type_id, measure, bucket, jobs, greatest(microseconds, 0)::numeric as microseconds
from pgbroker.stat_minute
{{ stat_measures }}
where minute between $1 and $2


-- fragment: queue_samples
-- The CTE `sample`: bounded counts and the oldest pending time of the queues in the CTE `stale`.
-- A count that reaches the bound means "at least". Pending and scheduled rows are counted queue by queue. Running,
-- blocked and parked ones have no index by queue: the first rows of all queues together are counted, up to the bound.
-- The age is that of the oldest row among the head of the claim order: exact while a queue uses one priority, else off
-- by the ageing of the priorities in use at most, because that order lets nothing wait longer.
-- Pages run this without a worker's planner settings. The planner can't evaluate the limits, so it walks the index even
-- if it expects few rows.
spread as materialized (
    select queue_id,
           count(*) filter (where state = {{ job.running }}) as running,
           count(*) filter (where state = {{ job.blocked }}) as blocked,
           count(*) filter (where state = {{ job.parked }}) as parked
    from (
        (select queue_id, state from pgbroker.job where state = {{ job.running }} order by id
            limit (select %(bound)s::bigint))
        union all
        (select queue_id, state from pgbroker.job where state = {{ job.blocked }} order by id
            limit (select %(bound)s::bigint))
        union all
        (select queue_id, state from pgbroker.job where state = {{ job.parked }} order by parked_on, claim_order, id
            limit (select %(bound)s::bigint))
    ) as seen
    where exists (select 1 from stale)
    group by queue_id
),
sample as materialized (
    select stale.id, pending.count as pending, scheduled.count as scheduled, head.oldest,
           coalesce(spread.running, 0) as running, coalesce(spread.blocked, 0) as blocked,
           coalesce(spread.parked, 0) as parked
    from stale
    cross join lateral (
        select min(available_at) as oldest, min(claim_order) as first_order
        from (
            select available_at, claim_order
            from pgbroker.job
            where queue_id = stale.id and state = {{ job.pending }}
            order by claim_order
            limit (select %(head)s::bigint)
        ) as r
    ) as head
    cross join lateral (
        select count(*)
        from (select 1 from pgbroker.job where queue_id = stale.id and state = {{ job.pending }}
            and claim_order >= first_order order by claim_order
            limit (select %(bound)s::bigint)) as r
    ) as pending
    cross join lateral (
        select count(*)
        from (select 1 from pgbroker.job where queue_id = stale.id and state = {{ job.scheduled }} order by available_at
            limit (select %(bound)s::bigint)) as r
    ) as scheduled
    left join spread on spread.queue_id = stale.id
)


-- fragment: stat_measures
-- Split each row of stat_minute into its three measures. The run time of a lost attempt is unknown.
join lateral (
    values ('outcome', outcome, 0), ('wait', wait_bucket, wait_microseconds::float8), ('run', run_bucket, run_microseconds::float8)
) as split (measure, bucket, microseconds) on measure <> 'run' or outcome <> {{ outcome.lost }}
