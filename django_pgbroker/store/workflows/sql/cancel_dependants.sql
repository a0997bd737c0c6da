-- purpose: archive blocked jobs as cancelled because of what they waited for; whoever waits for them is told in turn
-- params:  ids bigint[] (sorted, unique), and by the same position: culprits bigint[], reasons text[]
-- returns: id, run_group_id
-- moves:   blocked -> cancelled
-- locks:   job rows, which the caller holds
-- index:   job_pkey
with target as materialized (
    select id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, priority, attempt,
           max_attempts, deaths, interruptions, is_tracked, timeout_seconds,
           width_bucket(id, %(ids)s::bigint[]) as position
    from pgbroker.job
    where id = any (%(ids)s::bigint[]) and {{ is_blocked }}
),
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
grouped as (
    insert into pgbroker.run_group_delta (run_group_id, cancelled, culprit_id)
    select run_group_id, count(*), min(id)
    from target
    where run_group_id is not null
    group by run_group_id
),
told as (
    insert into pgbroker.parent_ending (job_id)
    select id
    from target
    where exists (
        select from pgbroker.job_dependency where depends_on_job_id = target.id and depends_on_job_id is not null
        offset 0
    )
),
archive as (
    insert into pgbroker.archived_job (
        id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, finished_at, state, priority,
        attempt, max_attempts, deaths, interruptions, version, arguments, headers, correlation_id, created_by, reason,
        progress, timeout_seconds, culprit_id
    )
    select target.id, target.tenant_id, target.queue_id, target.job_type_id, target.run_group_id, target.created_at,
           target.available_at, pgbroker.clock(), {{ job.cancelled }}, target.priority, target.attempt, target.max_attempts,
           target.deaths, target.interruptions, coalesce(payload.version, 1), coalesce(payload.arguments, '{}'),
           payload.headers, payload.correlation_id, payload.created_by, (%(reasons)s::text[])[position],
           case when progress.job_id is not null then jsonb_build_object(
               'done', progress.done, 'total', progress.total, 'stage', progress.stage
           ) end,
           target.timeout_seconds, (%(culprits)s::bigint[])[position]
    from target
    left join lateral (
        select version, arguments, headers, correlation_id, created_by
        from pgbroker.job_payload
        where job_id = target.id
        offset 0
    ) as payload on true
    left join progress on progress.job_id = target.id
)
select id, run_group_id from target
