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
