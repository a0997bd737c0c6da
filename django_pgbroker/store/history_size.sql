-- The SQL for history_size.py: sample the recent history, to forecast its size.


-- name: count_recent_pages
-- purpose: count the pages of the archive's partitions that can contain recent jobs
-- params:  days int
-- returns: pages
-- index:   system catalog indexes
select coalesce(sum(pg_relation_size(child.oid)), 0)::bigint / current_setting('block_size')::bigint
from pg_partition_tree('pgbroker.archived_job') as tree
cross join lateral (select oid, relpartbound from pg_class where oid = tree.relid offset 0) as child
where coalesce(
    substring(pg_get_expr(child.relpartbound, child.oid) from 'TO \(''([^'']*)''\)')::timestamptz, 'infinity'
) > {{ days_ago(%(days)s) }};


-- fragment: stored_size
-- The size of the column $1 after compression. This doesn't read TOAST.
coalesce(pg_column_size($1), 0)


-- name: sample_history
-- purpose: measure the recent jobs on a share of the archive's pages, by job type and retention period
-- params:  days int, share float8, slots int, min_seconds float8, inspected bigint (jobs whose other rows are read),
--          policy text (RetentionPolicy.as_json)
-- returns: job_type, is_dead, rule_days, seconds (observed), omittable (share), slots, bytes (by the same position)
-- index:   archived_job_pkey, execution_pkey, job_tag_job, job_name_job, job_dependency_child, job_dependency_parent,
--          job_log_pkey
-- The number for each table is the measured size of a row's fixed columns and index entries.
with {{ retention_rules }},
seen as materialized (
    select
        id, queue_id, job_type_id, tenant_id, state, created_at, finished_at, headers,
        date_part('epoch', (select pgbroker.clock()) - finished_at) as age,
        state = {{ job.completed }} and attempt <= 1 and run_group_id is null as is_plain,
        205 + 70 * (tenant_id > 1)::int + 40 * (run_group_id is not null)::int + 1.05::float8 * (
            {{ stored_size(arguments) }} + {{ stored_size(headers) }} + {{ stored_size(result) }}
            + {{ stored_size(correlation_id) }} + {{ stored_size(created_by) }} + {{ stored_size(reason) }}
            + {{ stored_size(error_class) }} + {{ stored_size(error_message) }} + {{ stored_size(progress) }}
        ) as bytes
    from pgbroker.archived_job tablesample system (100 * %(share)s::float8) repeatable (1)
    where finished_at > {{ days_ago(%(days)s) }}
),
observed as materialized (
    select least(%(days)s::int * 86400, greatest(
        %(min_seconds)s::float8,
        (select max(age) from seen),
        (select date_part('epoch', pgbroker.clock() - finished_at) from pgbroker.archived_job order by id limit 1)
    )) as seconds
),
-- The maintenance role can't read messages, so each log record counts as an average one.
log_record as materialized (
    select coalesce(count(distinct (ctid::text::point)[0])::float8 / nullif(count(*), 0), 0)
        * current_setting('block_size')::int
        * pg_total_relation_size('pgbroker.job_log') / greatest(pg_relation_size('pgbroker.job_log'), 1) as bytes
    from pgbroker.job_log tablesample system (least(100, 3e7 / greatest(pg_relation_size('pgbroker.job_log'), 1))) repeatable (1)
),
chosen as materialized (
    select * from seen
    order by row_number() over (partition by job_type_id, state, is_plain order by hashint8(id))
    limit %(inspected)s::bigint
),
related as materialized (
    select
        job_type_id, state, is_plain,
        avg(executions.bytes + tags.bytes + names.bytes + dependencies.bytes + logs.bytes)::float8 as bytes,
        avg((
            is_plain and executions.count <= 1 and dependencies.bytes = 0
            and (names.bytes = 0 or (headers ? 'pgbroker.schedule') is true)
            and (select true from pgbroker.job_dependency where depends_on_job_id = chosen.id order by job_id limit 1) is null
        )::int)::float8 as omittable
    from chosen
    cross join lateral (
        select count(*), coalesce(sum(
            160 + 100 * (tenant_id > 1)::int + {{ stored_size(reason) }} + {{ stored_size(error_class) }}
            + {{ stored_size(error_message) }} + {{ stored_size(traceback) }}
        ), 0) as bytes
        from pgbroker.execution
        where job_id = chosen.id and finished_at between chosen.created_at and chosen.finished_at
    ) as executions
    cross join lateral (
        select coalesce(sum(110 + 2.4 * pg_column_size(tag)), 0) as bytes from pgbroker.job_tag where job_id = chosen.id
    ) as tags
    cross join lateral (
        select coalesce(sum(140 + 2.4 * pg_column_size(name)), 0) as bytes from pgbroker.job_name where job_id = chosen.id
    ) as names
    cross join lateral (select 170 * count(*) as bytes from pgbroker.job_dependency where job_id = chosen.id) as dependencies
    cross join lateral (
        select (select bytes from log_record) * count(*) as bytes from pgbroker.job_log where job_id = chosen.id
    ) as logs
    group by 1, 2, 3
),
slotted as materialized (
    select
        job_type_id, state, is_plain, rule_days, seconds,
        greatest(1, ceil(age / seconds * %(slots)s::int))::int as slot, count(*) as jobs, sum(bytes) as bytes
    from seen
    left join lateral (select days as rule_days {{ first_matching_rule }}) as matched on true
    -- A short rule has already deleted the older jobs.
    cross join lateral (select least(seconds, rule_days * 86400) as seconds from observed) as period
    where age <= seconds
    group by 1, 2, 3, 4, 5, 6
)
select
    (select name from pgbroker.job_type where id = job_type_id), state = {{ job.dead }}, rule_days, seconds,
    coalesce(omittable, is_plain::int), array_agg(slot),
    array_agg((slotted.bytes + jobs * coalesce(related.bytes, 160)) / %(share)s::float8)
from slotted
left join related using (job_type_id, state, is_plain)
group by job_type_id, state, is_plain, rule_days, seconds, omittable;
