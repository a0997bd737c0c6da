-- Shared fragments for moving finished jobs to the archive.


-- fragment: archive_jobs
-- CTEs that move jobs that are not running to the archive. $1: the final state, cancelled or expired
-- They read the CTE "target": locked jobs with kept_job_columns, attempt, deaths, interruptions, is_tracked, reason and
-- culprit_id. The including statement must add the dependency updates.
removed as (
    delete from pgbroker.job
    where id = any (array(select id from target))
),
removed_payload as (
    delete from pgbroker.job_payload
    where job_id = any (array(select id from target))
),
progress as (
    delete from pgbroker.job_progress
    where job_id = any (array(select id from target where is_tracked))
    returning job_id, done, total, stage
),
removed_steps as (
    delete from pgbroker.job_step
    where job_id = any (array(select id from target where is_tracked))
),
grouped as (
    insert into pgbroker.run_group_delta (run_group_id, cancelled, expired, culprit_id)
    select
        run_group_id, count(*) filter (where $1 = {{ job.cancelled }}), count(*) filter (where $1 = {{ job.expired }}),
        min(id)
    from target
    where run_group_id is not null
    group by run_group_id
),
tallied as (
    insert into pgbroker.stat_delta (queue_id, job_type_id, state, jobs)
    select queue_id, job_type_id, $1, count(*) from target group by 1, 2
),
archive as (
    {{ archive_rows }}
    from (
        select
            target.*, payload.*, $1 as state, null::jsonb as result, null::bigint as fingerprint, null as error_class,
            null as error_message,
            {{ archived_progress($1) }} as progress
        from target
        left join lateral (
            select {{ kept_payload_columns }}
            from pgbroker.job_payload
            where job_id = target.id
            offset 0
        ) as payload on true
        left join progress on progress.job_id = target.id
    ) as ended
)


-- fragment: archive_rows
-- Insert into the archive. Follow it with a FROM clause that supplies these columns by name, except finished_at.
-- A job whose payload is missing is archived too: nothing may leave the live table without a trace.
-- The function pgbroker.complete_job has a copy of the column list. Changing the list needs a migration that replaces it.
insert into pgbroker.archived_job (
    {{ kept_job_columns }},
    {{ kept_payload_columns }},
    finished_at, state, reason, attempt, deaths, interruptions, progress, result, fingerprint, error_class,
    error_message, culprit_id
)
select
    {{ kept_job_columns }},
    coalesce(version, 1), coalesce(arguments, '{}'), {{ optional_payload_columns }},
    pgbroker.clock(), state, reason, attempt, deaths, interruptions, progress, result, fingerprint, error_class,
    error_message, culprit_id


-- fragment: archived_progress
-- The archive's progress value, from a joined row named "progress". A completed job is at its total. $1: the final state
case when progress.job_id is not null then jsonb_build_object(
    'done', case when $1 = {{ job.completed }} then coalesce(total, done) else done end, 'total', total, 'stage', stage
) end


-- fragment: kept_job_columns
-- The columns of pgbroker.job that the archive keeps unchanged.
id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, priority, max_attempts, timeout_seconds


-- fragment: kept_payload_columns
-- The columns of pgbroker.job_payload that the archive keeps.
version, arguments, {{ optional_payload_columns }}
