-- The SQL for retention.py: delete old history by dropping partitions where possible, and otherwise row by row.


-- fragment: days_ago
-- The time a number of 24-hour days ago, or null.
-- $1: the number
(select pgbroker.clock() - ($1)::int * interval '24 hours')


-- fragment: has_open_dependents
-- Whether a job or run group has a dependent that is unfinished, or that redriving a dead letter would restore.
-- $1: the column of job_dependency, $2: the ID, $3: true to count unfinished dependents only
exists (
    select
    from pgbroker.job_dependency as edge
    where edge.$1 = $2 and edge.$1 is not null and case
        when $3 then exists (select from pgbroker.job where job.id = edge.job_id offset 0)
        else {{ is_live_or_dead(edge.job_id) }} or exists (
            select
            from pgbroker.archived_job as child
            where child.id = edge.job_id and child.culprit_id is not null and {{ is_live_or_dead(child.culprit_id) }}
            offset 0
        )
    end
    offset 0
)


-- fragment: in_archive_partition
-- Selects one partition of archived_job by its bounds, because runtime roles have no privileges on partitions.
state between (select case when %(is_dead)s::boolean then {{ job.dead }} else {{ job.completed }} end)
    and (select case when %(is_dead)s::boolean then {{ job.dead }} else {{ job.expired }} end)
and finished_at >= (select coalesce(%(lower)s::timestamptz, '-infinity'))
and finished_at < (select coalesce(%(upper)s::timestamptz, 'infinity'))


-- fragment: is_live_or_dead
-- Whether a job is unfinished or a dead letter.
-- $1: its ID
(
    exists (select from pgbroker.job where job.id = $1 offset 0)
    or exists (select from pgbroker.archived_job_dead where archived_job_dead.id = $1 offset 0)
)


-- fragment: pass_name
-- The name of a pass for the parameter "policy". Processes that know different job types have different policies, and
-- must not restart each other's passes.
-- $1: the partition's name
($1 || ' ' || hashtextextended(%(policy)s::text, 0)::text)


-- fragment: retention_rules
-- The CTE "rule", from the parameter "policy" (RetentionPolicy.as_json).
rule as materialized (
    select
        position, states, days, {{ days_ago(days) }} as cutoff,
        case when queues is not null then array(select id from pgbroker.queue where name = any (queues)) end as queue_ids,
        case when types is not null then array(select id from pgbroker.job_type where name = any (types)) end as type_ids,
        case when tenants is not null then array(select id from pgbroker.tenant where name = any (tenants)) end as tenant_ids
    from rows from (
        jsonb_to_recordset(%(policy)s::text::jsonb -> 'rules')
            as (days int, states smallint[], queue text[], job_type text[], tenant text[])
    ) with ordinality as given (days, states, queues, types, tenants, position)
)


-- fragment: first_matching_rule
-- The rest of a query for the rule that applies to a row of "seen".
from rule
where seen.state = any (states)
  and (queue_ids is null or queue_id = any (queue_ids))
  and (type_ids is null or job_type_id = any (type_ids))
  and (tenant_ids is null or tenant_id = any (tenant_ids))
order by position
limit 1


-- fragment: retention_actions
-- CTEs that apply the parameter "policy" (RetentionPolicy.as_json) to the CTE "seen", which has retention_columns and
-- is_over_quota.
-- The last one, "action", has a row for each job with a period that has ended.
{{ retention_rules }},
due as materialized (
    select *
    from (
        select
            id, run_group_id, culprit_id, state = {{ job.dead }} as is_dead,
            (finished_at < (select max(cutoff) from rule) and finished_at < (
                select cutoff {{ first_matching_rule }}
            ) or is_over_quota and finished_at < {{ days_ago(1) }}) is true as is_old,
            (
                has_result and state = {{ job.completed }}
                and finished_at < {{ days_ago(%(policy)s::text::jsonb ->> 'result_days') }}
            ) is true as has_old_result,
            case when state <> {{ job.dead }} and finished_at < {{ days_ago(%(policy)s::text::jsonb ->> 'error_days') }}
                then has_error or exists (
                    select
                    from pgbroker.execution
                    where job_id = seen.id
                      and execution.finished_at between seen.created_at and seen.finished_at
                      and num_nonnulls(error_message, traceback) > 0
                    offset 0
                ) or exists (select from pgbroker.job_log where job_id = seen.id offset 0)
                else false
            end as has_old_errors
        from seen
        where not {{ is_held(seen.tenant_id) }}
        offset 0
    ) as aged
    where is_old or has_old_result or has_old_errors
),
-- Only unfinished work keeps a dead letter. Otherwise it and the jobs that it cancelled would keep each other forever.
needed_group as materialized (
    select run_group_id, is_dead
    from (select distinct run_group_id, is_dead from due where run_group_id is not null offset 0) as own
    where exists (
        with recursive ancestor as (
            select id, parent_id, ended_at from pgbroker.run_group where id = own.run_group_id
            union all
            select parent.*
            from ancestor
            cross join lateral (
                select id, parent_id, ended_at from pgbroker.run_group where id = ancestor.parent_id offset 0
            ) as parent
        )
        select from ancestor
        where ended_at is null or {{ has_open_dependents(depends_on_group_id, ancestor.id, own.is_dead) }}
    )
),
action as materialized (
    select
        id,
        is_old and not (is_needed or is_chain_result) as deletes_job,
        has_old_result and not is_needed as clears_result,
        has_old_errors as clears_errors,
        is_old and is_chain_result or (is_old or has_old_result) and is_needed as is_postponed
    from (
        select
            due.*,
            run_group_id is not null and (run_group_id, is_dead) in (select run_group_id, is_dead from needed_group)
                or exists (select from pgbroker.parent_ending where job_id = due.id and job_id is not null offset 0)
                or not is_dead and culprit_id is not null and {{ is_live_or_dead(due.culprit_id) }}
                or {{ has_open_dependents(depends_on_job_id, due.id, due.is_dead) }} as is_needed,
            -- A chain's result is read from its last remaining step, so the last job must not be deleted before the others.
            case when run_group_id is not null and (
                select is_chain and state = {{ group.completed }} from pgbroker.run_group where id = due.run_group_id
            ) then (
                select max(last.id) = due.id and (count(*) > 1 or exists (
                    select from pgbroker.run_group where parent_id = due.run_group_id and parent_id is not null offset 0
                ))
                from (
                    select id
                    from pgbroker.archived_job
                    where run_group_id is not null and run_group_id = any (array[due.run_group_id])
                    order by run_group_id desc, id desc
                    limit 2
                ) as last
            ) else false end as is_chain_result
        from due
        offset 0
    ) as checked
)


-- fragment: retention_columns
-- The columns of archived_job that retention_actions reads.
id, state, tenant_id, queue_id, job_type_id, run_group_id, culprit_id, created_at, finished_at,
result is not null as has_result, error_message is not null as has_error


-- name: count_history
-- purpose: count the whole history as it is, and as a policy would leave it. Only for pgbroker_retention.
-- params:  policy text, dropped text[] (partitions), trimmed text[] (partitions that only keep held rows),
--          default_days int (or null), audit_days int (or null), quotas text (JSON, or null)
-- returns: the kind of record, its number and oldest time now, and both afterwards
with dropped as materialized (
    select oid from pg_class where relnamespace = 'pgbroker'::regnamespace and relname = any (%(dropped)s::text[])
),
trimmed as materialized (
    select oid from pg_class where relnamespace = 'pgbroker'::regnamespace and relname = any (%(trimmed)s::text[])
),
-- Maps the ID of each tenant that is over its quota to the newest job that doesn't fit.
excess as materialized (
    select jsonb_object_agg(tenant_id, job_id) as job_ids
    from (
        select tenant_id, max(job.id) as job_id
        from (
            select id, tenant_id, count(*) over newer as jobs, sum({{ history_bytes }}) over newer as bytes
            from pgbroker.archived_job_finished
            where %(quotas)s::text is not null
            window newer as (partition by tenant_id order by id desc)
        ) as job
        join ({{ history_quotas }}) as quota on quota.id = tenant_id
        where jobs > max_jobs or bytes > max_bytes
        group by tenant_id
    ) as newest
),
seen as not materialized (
    select
        {{ retention_columns }},
        state <> {{ job.dead }} and id <= ((select job_ids from excess) ->> tenant_id::text)::bigint as is_over_quota
    from pgbroker.archived_job
    where (%(policy)s::text is not null or %(quotas)s::text is not null)
      and tableoid <> all (array(select oid from dropped))
      and tableoid <> 'pgbroker.archived_job_finished_default'::regclass
),
{{ retention_actions }},
-- A full join is never planned as a nested loop, however few actions the planner expects.
stored as (
    select
        case when state = {{ job.dead }} then 'dead_letters' else 'jobs' end as kind, finished_at, archived_job.tableoid as home,
        tenant_id, deletes_job, case when result is not null then 'results' end as part, clears_result as clears_part
    from pgbroker.archived_job
    full join action using (id)
    union all
    select
        case when job_id is not null then 'executions' end, finished_at, execution.tableoid,
        tenant_id, deletes_job, case when num_nonnulls(error_message, traceback) > 0 then 'errors' end, clears_errors
    from pgbroker.execution
    full join action on action.id = job_id
),
counted as materialized (
    select
        kind, part, clears_part,
        deletes_job or home = any (array(select oid from dropped)) or not {{ is_held(stored.tenant_id) }} and (
            home = any (array(select oid from trimmed))
            or home in ('pgbroker.archived_job_finished_default'::regclass, 'pgbroker.execution_default'::regclass)
            and finished_at < {{ days_ago(%(default_days)s) }}
        ) as is_deleted,
        count(*) as records, min(finished_at) as oldest
    from stored
    group by 1, 2, 3, 4
)
select
    kind, sum(records)::bigint, min(oldest),
    coalesce(sum(records) filter (where is_deleted is not true), 0)::bigint, min(oldest) filter (where is_deleted is not true)
from (
    select kind, is_deleted, records, oldest from counted where kind is not null
    union all
    select part, is_deleted or clears_part, records, oldest from counted where part is not null
    union all
    select
        'audit_entries',
        occurred_at < {{ days_ago(%(audit_days)s) }}
            and not case when tenant_id is null then {{ has_legal_holds }} else {{ is_held(tenant_id) }} end,
        count(*), min(occurred_at)
    from pgbroker.audit_entry
    group by 2
) as everything
group by kind;


-- name: count_other_records
-- purpose: as count_history, for schedule runs, workers and statistics
-- params:  run_days int (or null), kept int, worker_days int, minute_days int, dashboard_days int, points int,
--          steps int[]
-- returns: as count_history
with seen as materialized (
    select {{ schedule_run_columns(%(run_days)s) }} from pgbroker.schedule_run
),
{{ old_schedule_runs }}
select
    kind, count(*), min(since),
    count(*) filter (where is_deleted is not true), min(since) filter (where is_deleted is not true)
from (
    select 'schedule_runs' as kind, created_at as since, old_run.id is not null as is_deleted
    from seen
    full join old_run using (id)
    union all
    select 'workers', coalesce(stopped_at, heartbeat_at), stopped_at < {{ days_ago(%(worker_days)s) }} from pgbroker.worker
    union all
    select 'minute_stats', minute, minute < {{ minute_stat_cutoff(%(minute_days)s) }} from pgbroker.stat_minute
    union all
    select 'dashboard_stats', starts_at, starts_at < {{ summary_cutoff(summary.step_seconds, %(dashboard_days)s) }}
    from pgbroker.stat_summary as summary
) as everything
group by kind;


-- name: find_detached_partitions
-- purpose: list the partitions that retention has detached
-- params:  pattern text
-- returns: name, bytes with indexes
-- index:   system catalog indexes
select relname::text, coalesce(pg_total_relation_size(oid), 0)
from pg_class
where relnamespace = 'pgbroker'::regnamespace and relkind = 'r' and not relispartition and relname ~ %(pattern)s::text
order by relname;


-- name: find_old_partitions
-- purpose: list the time-based partitions that are entirely older than a limit, oldest first
-- params:  days bigint
-- returns: parent, name, lower and upper bound, rows (an estimate), bytes with indexes
-- index:   system catalog indexes
-- A partition without an upper bound, or with one beyond the range of dates, is never old.
select
    parent.relname::text as parent,
    child.relname::text as name,
    case when bounds.lower > timestamptz '0002-01-01' then bounds.lower end as lower,
    case when bounds.upper > timestamptz '0002-01-01' then bounds.upper end as upper,
    case when child.reltuples >= 0 then child.reltuples else pg_stat_get_live_tuples(child.oid) end::bigint as rows,
    pg_total_relation_size(child.oid) as bytes
from pg_inherits as link
join pg_class as child on child.oid = link.inhrelid
join pg_class as parent on parent.oid = link.inhparent
cross join lateral (select pg_get_expr(child.relpartbound, child.oid) as expression) as bound
cross join lateral (
    select
        substring(bound.expression from 'FROM \(''([^'']*)''\)')::timestamptz as lower,
        substring(bound.expression from 'TO \(''([^'']*)''\)')::timestamptz as upper
) as bounds
where parent.relnamespace = 'pgbroker'::regnamespace
    and parent.relname in ('archived_job_finished', 'execution')
    and bounds.upper <= pgbroker.clock() - %(days)s::bigint * interval '24 hours'
order by bounds.upper, parent.relname, child.relname;


-- name: count_default_rows
-- purpose: count the rows in the default partitions, and those older than a limit
-- params:  days bigint (null: no row is old), bound bigint (rows scanned in each)
-- returns: parent, rows, old rows; both counts stop at the bound
-- index:   system catalog indexes; default partitions are meant to be empty
select
    parents.parent,
    count(stranded.finished_at) as rows,
    count(*) filter (
        where stranded.finished_at < (select pgbroker.clock()) - %(days)s::bigint * interval '24 hours'
          and not {{ is_held(stranded.tenant_id) }}
    ) as old
from (values ('archived_job_finished'), ('execution')) as parents (parent)
left join (
    (select 'execution' as parent, finished_at, tenant_id from pgbroker.execution_default limit %(bound)s::bigint)
    union all
    (
        select 'archived_job_finished', finished_at, tenant_id
        from pgbroker.archived_job_finished_default
        limit %(bound)s::bigint
    )
) as stranded using (parent)
group by parents.parent
order by parents.parent;


-- name: prune_default_archive
-- purpose: delete old rows from the archive's default partition, which is never dropped
-- params:  days bigint, batch bigint
-- returns: nothing; the row count is the number deleted
-- locks:   rows of archived_job_finished_default, skipping locked rows
-- index:   system catalog indexes; a default partition is read whole, and is meant to be empty
delete from pgbroker.archived_job_finished_default
where ctid = any (array(
    select ctid
    from pgbroker.archived_job_finished_default
    where finished_at < (select pgbroker.clock() - %(days)s::bigint * interval '24 hours')
      and not {{ is_held(tenant_id) }}
    limit %(batch)s::bigint
    for update skip locked
));


-- name: prune_default_executions
-- purpose: delete old rows from the executions' default partition, which is never dropped
-- params:  days bigint, batch bigint
-- returns: nothing; the row count is the number deleted
-- locks:   rows of execution_default, skipping locked rows
-- index:   system catalog indexes; a default partition is read whole, and is meant to be empty
delete from pgbroker.execution_default
where ctid = any (array(
    select ctid
    from pgbroker.execution_default
    where finished_at < (select pgbroker.clock() - %(days)s::bigint * interval '24 hours')
      and not {{ is_held(tenant_id) }}
    limit %(batch)s::bigint
    for update skip locked
));


-- name: detach_partition
-- purpose: detach an old history partition and keep it as a table
-- params:  name text
-- returns: the table's new name
-- locks:   the partition, its parent and the default partition
select pgbroker.detach_partition(%(name)s::text);


-- name: drop_partition
-- purpose: detach and drop an old history partition
-- params:  name text
-- locks:   the partition, its parent and the default partition
select pgbroker.drop_partition(%(name)s::text);


-- name: refresh_retention_passes
-- purpose: delete the passes over dropped partitions and the old ones of other policies, and return this policy's
-- params:  names text[], policy text
-- returns: name, started_at, after_id, has_skipped
-- locks:   the deleted rows
-- index:   retention_pass_pkey
with outdated as (
    delete from pgbroker.retention_pass
    where progress is null and (
        split_part(name, ' ', 1) <> all (%(names)s::text[]) or policy <> %(policy)s::text and started_at < {{ days_ago(7) }}
    )
)
select partition, started_at, after_id, has_skipped
from (
    select partition, {{ pass_name(partition) }} as name from unnest(%(names)s::text[]) as partition offset 0
) as wanted
join pgbroker.retention_pass using (name);


-- name: save_retention_pass
-- purpose: record the progress of a pass over a partition
-- params:  name text, policy text, started_at timestamptz, after_id bigint (null: complete), has_skipped boolean
-- locks:   the partition's row
-- index:   retention_pass_pkey
insert into pgbroker.retention_pass (name, policy, started_at, after_id, has_skipped)
values (
    {{ pass_name(%(name)s::text) }}, %(policy)s::text, %(started_at)s::timestamptz, %(after_id)s::bigint,
    %(has_skipped)s::boolean
)
on conflict (name) do update
set started_at = excluded.started_at, after_id = excluded.after_id, has_skipped = excluded.has_skipped;


-- name: resume_task_pass
-- purpose: continue a task's pass, or start one if the work has changed or the last pass is complete and old enough
-- params:  name text, work text, start text (JSON), seconds float8 (between passes)
-- returns: progress; no row if no pass is due
-- locks:   the task's row
-- index:   retention_pass_pkey
with started as (
    insert into pgbroker.retention_pass as pass (name, policy, started_at, has_skipped, progress)
    values (%(name)s::text, %(work)s::text, pgbroker.clock(), false, %(start)s::text::jsonb)
    on conflict (name) do update
    set policy = excluded.policy, started_at = excluded.started_at, progress = excluded.progress
    where pass.policy <> excluded.policy
       or pass.progress = '[]' and pass.started_at <= excluded.started_at - %(seconds)s::float8 * interval '1 second'
    returning progress
)
select progress from started
union all
select progress
from pgbroker.retention_pass
where name = %(name)s::text and progress <> '[]' and not exists (select from started);


-- name: save_task_pass
-- purpose: record the progress of a task's pass
-- params:  name text, progress text (JSON)
-- locks:   the task's row
-- index:   retention_pass_pkey
update pgbroker.retention_pass set progress = %(progress)s::text::jsonb where name = %(name)s::text;


-- name: lock_jobs_to_purge
-- purpose: read the next jobs of one partition, and lock those that a retention period applies to
-- params:  policy text, is_dead boolean, lower timestamptz, upper timestamptz, after bigint, batch bigint
-- returns: the last ID read (null: the partition's end), whether a job was skipped, and the IDs of the jobs to delete,
--          of those whose result to clear and of those whose errors to clear
-- locks:   archived rows, skipping locked rows. A job that was redriven since the snapshot is skipped too.
-- index:   archived_job_pkey
with seen as materialized (
    select {{ retention_columns }}, false as is_over_quota
    from pgbroker.archived_job
    where id > %(after)s::bigint and {{ in_archive_partition }}
    order by id
    limit %(batch)s::bigint
),
{{ retention_actions }},
wanted as materialized (
    select * from action where deletes_job or clears_result or clears_errors
),
locked as materialized (
    select wanted.*
    from wanted
    cross join lateral (
        select from pgbroker.archived_job where id = wanted.id and {{ in_archive_partition }} for update skip locked
    ) as held
)
select
    (select max(id) from seen having count(*) = %(batch)s::bigint),
    exists (select from action where is_postponed) or (select count(*) from locked) < (select count(*) from wanted),
    array(select id from locked where deletes_job),
    array(select id from locked where clears_result and not deletes_job),
    array(select id from locked where clears_errors and not deletes_job);


-- name: purge_jobs
-- purpose: delete finished jobs with all their rows, and clear the results, errors and logs of other jobs
-- params:  ids bigint[], results_of bigint[], errors_of bigint[]
-- locks:   the archived rows, which the caller has locked, and the rows that belong to them
-- index:   archived_job_pkey, execution_pkey, job_log_pkey, job_tag_job, job_name_job, job_step_pkey, job_progress_pkey,
--          job_dependency_child
with purged as (
    delete from pgbroker.archived_job
    where id = any (%(ids)s::bigint[])
    returning id, state, fingerprint, tenant_id, queue_id, job_type_id
),
uncounted as (
    insert into pgbroker.error_delta (fingerprint, tenant_id, queue_id, job_type_id, seen, died, occurred_at, job_id)
    select fingerprint, tenant_id, queue_id, job_type_id, 0, -count(*), pgbroker.clock(), max(id)
    from purged
    where state = {{ job.dead }} and fingerprint > 0
    group by 1, 2, 3, 4
),
logs as (delete from pgbroker.job_log where job_id = any (%(ids)s::bigint[] || %(errors_of)s::bigint[])),
tags as (delete from pgbroker.job_tag where job_id = any (%(ids)s::bigint[])),
names as (delete from pgbroker.job_name where job_id = any (%(ids)s::bigint[])),
steps as (delete from pgbroker.job_step where job_id = any (%(ids)s::bigint[])),
progress as (delete from pgbroker.job_progress where job_id = any (%(ids)s::bigint[])),
edges as (
    delete from pgbroker.job_dependency as edge
    where job_id = any (%(ids)s::bigint[]) and not {{ is_triggered_on_failed(edge) }}
)
select pgbroker.trim_history(%(ids)s::bigint[], %(results_of)s::bigint[], %(errors_of)s::bigint[]);


-- name: prune_audit_log
-- purpose: delete the oldest audit entries
-- params:  days int, batch bigint
-- returns: the number deleted (null: the owner has not allowed this period)
-- locks:   the deleted rows
-- index:   audit_entry_pkey
select pgbroker.prune_audit_log(%(days)s::int, %(batch)s::bigint);


-- name: prune_breaker_changes
-- purpose: delete the oldest state changes of circuit breakers
-- params:  days int, batch bigint
-- locks:   the deleted rows
-- index:   breaker_change_pkey
delete from pgbroker.breaker_change
where id = any (array(select id from pgbroker.breaker_change order by id limit %(batch)s::bigint))
  and occurred_at < {{ days_ago(%(days)s) }};
