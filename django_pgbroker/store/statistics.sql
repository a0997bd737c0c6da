-- The SQL for statistics.py: sample queue depths, and summarize, read and delete execution statistics.


-- fragment: chart_period
-- The step and start of a chart's range. $1: seconds per step, $2: steps
select step, date_bin(step, pgbroker.clock(), 'epoch') - ($2 - 1) * step as start
from (select $1 * interval '1 second' as step) as given


-- name: sample_queues
-- purpose: write bounded counts and the oldest pending time of the queues whose sample is old
-- params:  batch bigint (queues), bound bigint (rows counted per state), head bigint (rows scanned for the age),
--          max_age_seconds float8 (samples younger than this are skipped)
-- returns: nothing; the row count is the number of queues sampled
-- locks:   queue rows by id, after counting, skipping locked rows
-- index:   job_claim, job_due, job_running, job_blocked, job_parked
with stale as materialized (
    select id
    from pgbroker.queue
    where sampled_at is null
       or sampled_at <= (select pgbroker.clock()) - %(max_age_seconds)s::float8 * interval '1 second'
    order by id
    limit %(batch)s::bigint
),
{{ queue_samples }},
free as materialized (
    select id
    from pgbroker.queue
    where id = any (array(select id from sample))
    order by id
    for no key update skip locked
)
update pgbroker.queue as queue
set sampled_at = pgbroker.clock(),
    pending_count = sample.pending,
    scheduled_count = sample.scheduled,
    blocked_count = sample.blocked,
    parked_count = sample.parked,
    running_count = sample.running,
    oldest_pending_at = sample.oldest
from sample
where queue.id = sample.id and queue.id = any (array(select id from free));


-- name: measure_queues
-- purpose: sample every queue without storing the result, for pages that are opened while no worker samples
-- params:  bound bigint (rows counted per state), head bigint (rows read for the age)
-- returns: id, oldest, pending, running, scheduled, blocked, parked
-- index:   job_claim, job_due, job_running, job_blocked, job_parked
-- The array keeps the planner from expecting hundreds of queues in a table that was never analyzed.
with stale as (select unnest(array(select id from pgbroker.queue)) as id),
{{ queue_samples }}
select id, oldest, pending, running, scheduled, blocked, parked from sample;


-- fragment: minute_stat_cutoff
-- The time before which stat_minute is deleted. A minute that the totals don't include yet is kept for at least a week.
-- $1: the period in days
(select least({{ days_ago($1) }}, greatest({{ last_summarized_minute }} + interval '1 minute', {{ days_ago(7) }})))


-- fragment: summary_cutoff
-- The time before which a step of stat_summary is deleted. Only the longest step is kept beyond the charts' ranges.
-- Age is measured from the last summarized minute, so that minute is never deleted and summarized again.
-- $1: the step in seconds, $2: the period in days
{{ last_summarized_minute }} - greatest(
    %(points)s::integer * $1 * interval '1 second',
    case when $1 >= all (%(steps)s::integer[]) then ($2)::int * interval '24 hours' end
)


-- name: prune_stats
-- purpose: delete old per-minute statistics
-- params:  days int, batch bigint
-- returns: nothing; the row count is the number deleted
-- locks:   stat_minute rows, oldest minute first, skipping locked rows
-- index:   stat_minute_pkey, stat_summary_pkey
delete from pgbroker.stat_minute
where ctid = any (array(
    select ctid
    from pgbroker.stat_minute
    where minute < {{ minute_stat_cutoff(%(days)s) }}
    order by minute
    limit %(batch)s::bigint
    for update skip locked
));


-- name: summarize_stats
-- purpose: add the next whole minutes of stat_minute to stat_summary and stat_total; the caller holds the maintenance task's lock
-- params:  batch bigint (rows, rounded up to a whole minute), steps int[] (seconds, including 60)
-- returns: count (rows read)
-- locks:   stat_summary and stat_total rows
-- index:   stat_minute_pkey, stat_summary_pkey
-- A minute is added once, a minute after it ended, so that the acknowledgements that it counts have committed.
with due as materialized (
    select min(minute) as first, max(minute) as last, count(*)
    from (
        select minute
        from pgbroker.stat_minute
        where minute > (select {{ last_summarized_minute }}) and minute <= (select pgbroker.clock() - interval '2 minutes')
        order by minute
        limit %(batch)s::bigint
    ) as head
),
minutes as materialized (
    select minute, queue_id, measure, bucket, sum(jobs) as jobs, sum(microseconds) as microseconds
    from pgbroker.stat_minute
    {{ stat_measures }}
    where minute between (select first from due) and (select last from due)
    group by 1, 2, 3, 4
),
by_type as (
    {{ minute_totals((select first from due), (select last from due)) }}
),
totalled as (
    {{ add_to_totals(by_type) }}
),
added as (
    insert into pgbroker.stat_summary as summary (step_seconds, queue_id, starts_at, measure, bucket, jobs, microseconds)
    select step, queue, date_bin(step * interval '1 second', minute, 'epoch'), measure, bucket, sum(jobs), sum(microseconds)
    from minutes, unnest(%(steps)s::integer[]) as step, unnest(array[queue_id, 0]) as queue
    group by 1, 2, 3, 4, 5
    on conflict (step_seconds, queue_id, starts_at, measure, bucket) do update
    set jobs = summary.jobs + excluded.jobs, microseconds = summary.microseconds + excluded.microseconds
)
select count from due;


-- name: prune_stat_summary
-- purpose: delete the steps that are past their period
-- params:  points int (steps of the longest chart), steps int[] (seconds), days int
-- locks:   stat_summary rows
-- index:   stat_summary_pkey
delete from pgbroker.stat_summary
where ctid = any (array(
    select old.ctid
    from (
        select step, {{ summary_cutoff(step, %(days)s) }} as oldest
        from unnest(%(steps)s::integer[]) as step
        offset 0
    ) as kept
    cross join (select id from pgbroker.queue union all select 0) as queue
    cross join lateral (
        select ctid
        from pgbroker.stat_summary
        where step_seconds = step and queue_id = queue.id and starts_at < oldest
        offset 0
    ) as old
));


-- name: aggregate_stat_deltas
-- purpose: move rows of stat_delta to stat_total; the caller holds the maintenance task's lock
-- params:  batch bigint
-- returns: count (rows moved)
-- locks:   stat_delta and stat_total rows
-- index:   stat_delta_pkey, stat_total_pkey
with taken as (
    delete from pgbroker.stat_delta
    where id = any (array(select id from pgbroker.stat_delta order by id limit %(batch)s::bigint))
    returning queue_id, job_type_id, 'state' as measure, state as bucket, jobs, 0 as microseconds
),
totalled as (
    {{ add_to_totals(taken) }}
)
select count(*) from taken;


-- name: read_tenant_activity
-- purpose: as read_activity, from the newest executions of some tenants, because the statistics have no tenant
-- params:  step int (seconds), points int (steps), queue_id bigint (0: all), bound bigint (executions),
--          tenant_ids bigint[]
-- returns: start, is_complete, starts_at, measure, bucket, jobs, microseconds (one row with nulls if nothing ran)
-- The planner uses execution_tenant and archived_job_tenant if it sees that the IDs leave out the first tenant. The
-- first condition on finished_at tells it the length of the range.
-- The wait is known only for the attempt that finished its job.
with period as materialized (
    {{ chart_period(%(step)s::integer, %(points)s::integer) }}
),
recent as materialized (
    select job_id, leased_at, finished_at, outcome, coalesce(run_microseconds, 0) as run_microseconds
    from pgbroker.execution
    where tenant_id = any (%(tenant_ids)s::bigint[])
      and finished_at >= pgbroker.clock() - %(points)s::integer * %(step)s::integer * interval '1 second'
      and finished_at >= (select start from period)
      and %(queue_id)s::bigint in (0, queue_id)
    order by finished_at desc
    limit %(bound)s::bigint
)
select start, (select count(*) < %(bound)s::bigint from recent) as is_complete, starts_at, measure, bucket, jobs, microseconds
from period
left join (
    select starts_at, measure, bucket, sum(jobs)::bigint as jobs, sum(microseconds) as microseconds
    from (
        select date_bin((select step from period), finished_at, 'epoch') as starts_at, outcome,
            {{ duration_bucket(wait_microseconds) }} as wait_bucket, {{ duration_bucket(run_microseconds) }} as run_bucket,
            count(*) as jobs, sum(wait_microseconds::float8) as wait_microseconds,
            sum(run_microseconds::float8) as run_microseconds
        from recent
        left join lateral (
            select (date_part('epoch', recent.leased_at - available_at) * 1000000)::bigint as wait_microseconds
            from pgbroker.archived_job
            where tenant_id = any (%(tenant_ids)s::bigint[]) and id = recent.job_id and finished_at = recent.finished_at
            limit 1
        ) as archived on true
        group by 1, 2, 3, 4
    ) as grouped
    {{ stat_measures }}
    where microseconds is not null
    group by 1, 2, 3
) as counted on true;


-- name: read_activity
-- purpose: read a chart's range from stat_summary, and from the newest rows of stat_minute that it doesn't include yet
-- params:  step int (seconds), points int (steps), queue_id bigint (0: all), bound bigint (rows of stat_minute)
-- returns: start, is_complete, starts_at, measure, bucket, jobs, microseconds (one row with nulls if nothing ran)
-- index:   stat_minute_pkey, stat_summary_pkey
-- A limit that it can't evaluate makes a planner without statistics use the index order.
with period as materialized (
    {{ chart_period(%(step)s::integer, %(points)s::integer) }}
),
recent as materialized (
    select *
    from pgbroker.stat_minute
    where minute >= (select greatest(start, {{ last_summarized_minute }} + interval '1 minute') from period)
    order by minute desc
    limit (select %(bound)s::bigint)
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
) as counted on true;
