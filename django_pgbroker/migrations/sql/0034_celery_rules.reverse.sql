alter table pgbroker.queue drop column celery_name;

create or replace function pgbroker.insert_job_v1(options json, arguments jsonb, headers jsonb) returns bigint
language plpgsql volatile
as $$
declare
    spec pgbroker.job_spec := json_populate_record(null::pgbroker.job_spec, options);
    new_job_id bigint;
begin
    insert into pgbroker.job (
        id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, priority, max_attempts, timeout_seconds,
        state, claim_order, expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked, fair_tenant_id, sequence_id
    )
    overriding user value
    select
        id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, priority, max_attempts, timeout_seconds,
        state, claim_order, expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked,
        case when is_fair then tenant_id end,
        hashtextextended((0)::text || ':' || (tenant_id)::text || ':' || (headers ->> 'pgbroker.sequence'), 0) & 9223372036854775807
    from (
        select *, case
            when unmet > 0 then 3
            when available_at > pgbroker.clock() then 2
            else 0
        end as state,
        (available_at) - make_interval(secs => (priority) * (ageing_seconds)) as claim_order,
        coalesce(least(latest_start, deadline_at), 'infinity') as expires_at
        from (
            select
                given.*, queue.id as queue_id, queue.ageing_seconds, queue.is_fair, job_type.id as job_type_id,
                tenant.id as tenant_id,
                pgbroker.clock() as created_at,
                greatest(pgbroker.clock(), start_at, pgbroker.clock() + make_interval(secs => start_in)) as available_at,
                least(expire_at, pgbroker.clock() + make_interval(secs => expire_in)) as latest_start,
                least(finish_at, pgbroker.clock() + make_interval(secs => finish_in)) as deadline_at,
                null::bigint as id, 0 as attempt, 0 as deaths, 0 as interruptions, false as is_tracked
            from (select spec.*) as given
            cross join lateral (select id, ageing_seconds, is_fair from pgbroker.queue where name = given.queue offset 0) as queue
            cross join lateral (select id from pgbroker.job_type where name = given.job_type offset 0) as job_type
            cross join lateral (select id from pgbroker.tenant where name = given.tenant offset 0) as tenant
        ) as resolved
    ) as new_job
    returning id into new_job_id;
    if found then
        insert into pgbroker.job_payload (job_id, version, arguments, headers, correlation_id, created_by)
        select new_job_id, version, arguments, headers, correlation_id, created_by
        from (select spec.*) as new_job;
    end if;
    return new_job_id;
end
$$;
