-- purpose: as read_activity, from the newest executions of some tenants, because the statistics have no tenant
-- params:  step int (seconds), points int (steps), queue_id bigint (0: all), bound bigint (executions), tenants text[]
-- returns: start, is_complete, starts_at, measure, bucket, jobs, microseconds (one row with nulls if nothing ran)
-- moves:
-- locks:   none
-- index:
-- The wait is known only for the attempt that finished its job.
with period as materialized (
    {{ chart_period(%(step)s::integer, %(points)s::integer) }}
),
recent as materialized (
    select job_id, leased_at, finished_at, outcome, coalesce(run_microseconds, 0) as run_microseconds
    from pgbroker.execution
    where tenant_id = any (array(select id from pgbroker.tenant where name = any (%(tenants)s::text[])))
      and finished_at >= (select start from period)
      and %(queue_id)s::bigint in (0, queue_id)
    order by finished_at desc
    limit %(bound)s::bigint
)
select start, (select count(*) < %(bound)s::bigint from recent) as is_complete, starts_at, measure, bucket, jobs, microseconds
from period
left join (
    select date_bin((select step from period), finished_at, 'epoch') as starts_at, measure, bucket, count(*) as jobs,
        sum(microseconds) as microseconds
    from recent
    left join lateral (
        select (extract(epoch from recent.leased_at - available_at) * 1000000)::bigint as wait_microseconds
        from pgbroker.archived_job
        where id = recent.job_id and finished_at = recent.finished_at
        limit 1
    ) as archived on true
    cross join lateral (
        select {{ duration_bucket(wait_microseconds) }} as wait_bucket, {{ duration_bucket(run_microseconds) }} as run_bucket
    ) as buckets
    {{ stat_measures }}
    where microseconds is not null
    group by 1, 2, 3
) as counted on true
