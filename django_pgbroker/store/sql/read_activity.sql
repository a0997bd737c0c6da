-- purpose: read a chart's range from stat_summary, and from the newest rows of stat_minute that it doesn't include yet
-- params:  step int (seconds), points int (steps), queue_id bigint (0: all), bound bigint (rows of stat_minute)
-- returns: start, is_complete, starts_at, measure, bucket, jobs, microseconds (one row with nulls if nothing ran)
-- moves:
-- locks:   none
-- index:   stat_minute_pkey, stat_summary_pkey
-- The inner limit makes a planner without statistics use the index order. The outer limit keeps the estimate below JIT's.
with period as materialized (
    {{ chart_period(%(step)s::integer, %(points)s::integer) }}
),
recent as materialized (
    select *
    from (
        select *
        from pgbroker.stat_minute
        where minute >= (select greatest(start, {{ last_summarized_minute }} + interval '1 minute') from period)
        order by minute desc
        limit (select %(bound)s::bigint)
    ) as walked
    limit %(bound)s::bigint
)
select start, (select count(*) < %(bound)s::bigint from recent) as is_complete, starts_at, measure, bucket, jobs, microseconds
from period
left join (
    select starts_at, measure, bucket, jobs, microseconds
    from pgbroker.stat_summary
    where step_seconds = %(step)s::integer and queue_id = %(queue_id)s::bigint and starts_at >= (select start from period)
    union all
    select date_bin((select step from period), minute, 'epoch'), measure, bucket, sum(jobs)::bigint, sum(microseconds)
    from recent
    {{ stat_measures }}
    where %(queue_id)s::bigint in (0, queue_id)
    group by 1, 2, 3
) as counted on true
