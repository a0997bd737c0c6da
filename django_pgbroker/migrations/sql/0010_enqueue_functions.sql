-- Both functions run with the caller's privileges.

-- Internal. The stored options of a new job, as in domain/job_spec.py. JSON fills it by name, so attributes can be added.
create type pgbroker.job_spec as (
    queue text, job_type text, tenant text, version int, priority int, max_attempts int, timeout_seconds int,
    start_in float8, start_at timestamptz, expire_in float8, expire_at timestamptz, finish_in float8,
    finish_at timestamptz, correlation_id text, created_by text, run_group_id bigint, unmet int
);

-- Internal. The body is the expansion of store/fragments/insert_one_job.sql. A changed body gets a new version number, so
-- that processes of the previous release keep working during a rolling deploy.
create function pgbroker.insert_job_v1(options json, arguments jsonb, headers jsonb) returns bigint
language plpgsql volatile
as $$
declare
    spec pgbroker.job_spec := json_populate_record(null::pgbroker.job_spec, options);
    new_job_id bigint;
begin
    insert into pgbroker.job (
        id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, priority, max_attempts, timeout_seconds,
        state, claim_order, expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked
    )
    overriding user value
    select
        id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, priority, max_attempts, timeout_seconds,
        state, claim_order, expires_at, deadline_at, unmet, attempt, deaths, interruptions, is_tracked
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
                given.*, queue.id as queue_id, queue.ageing_seconds, job_type.id as job_type_id, tenant.id as tenant_id,
                pgbroker.clock() as created_at,
                greatest(pgbroker.clock(), start_at, pgbroker.clock() + make_interval(secs => start_in)) as available_at,
                least(expire_at, pgbroker.clock() + make_interval(secs => expire_in)) as latest_start,
                least(finish_at, pgbroker.clock() + make_interval(secs => finish_in)) as deadline_at,
                null::bigint as id, 0 as attempt, 0 as deaths, 0 as interruptions, false as is_tracked
            from (select spec.*) as given
            cross join lateral (select id, ageing_seconds from pgbroker.queue where name = given.queue offset 0) as queue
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

-- Public, for producers that are not written in Python. See docs/how-to/enqueue-from-sql.md.
create function pgbroker.enqueue(
    job_type text,
    arguments jsonb default '{}',
    queue text default 'default',
    priority bigint default 0,
    run_at timestamptz default null,
    max_attempts bigint default 3,
    timeout_seconds bigint default 300,
    tenant text default 'default',
    correlation_id text default null,
    created_by text default null,
    version bigint default 1
) returns bigint
language plpgsql volatile
as $$
declare
    problem text := case
        when jsonb_typeof(arguments) is distinct from 'object' then 'arguments must be a JSON object.'
        when (priority between -100 and 100) is not true then 'priority must be between -100 and 100.'
        when not isfinite(run_at) or run_at > pgbroker.clock() + interval '100 years'
            then 'run_at must be at most 100 years in the future.'
        when (max_attempts between 1 and 1000) is not true then 'max_attempts must be between 1 and 1,000.'
        when (timeout_seconds between 1 and 2592000) is not true then 'timeout_seconds must be between 1 and 2,592,000.'
        when length(correlation_id) not between 1 and 200 then 'correlation_id must have 1 to 200 characters.'
        when length(created_by) not between 1 and 200 then 'created_by must have 1 to 200 characters.'
        when (version between 1 and 32767) is not true then 'version must be between 1 and 32,767.'
    end;
    new_job_id bigint;
begin
    if problem is not null then
        raise invalid_parameter_value using message = problem;
    end if;
    new_job_id := pgbroker.insert_job_v1(
        json_build_object(
            'queue', queue, 'job_type', job_type, 'tenant', tenant, 'version', version, 'priority', priority,
            'max_attempts', max_attempts, 'timeout_seconds', timeout_seconds, 'start_at', run_at,
            'correlation_id', correlation_id, 'created_by', created_by, 'unmet', 0
        ),
        arguments,
        null
    );
    if new_job_id is null then
        raise undefined_object using
            message = case
                when not exists (select from pgbroker.job_type as known where known.name = enqueue.job_type)
                    then format('Unknown job type %L.', job_type)
                when not exists (select from pgbroker.queue as known where known.name = enqueue.queue)
                    then format('Unknown queue %L.', queue)
                else format('Unknown tenant %L.', tenant)
            end,
            hint = 'Declare job types and queues in the Django project and run `manage.py migrate`. '
                'A tenant exists once the project has enqueued a job for it.';
    end if;
    return new_job_id;
end
$$;

revoke all on function pgbroker.insert_job_v1, pgbroker.enqueue from public;

-- Every role that enqueues jobs can already execute pgbroker.clock(). It must be able to enqueue after this migration
-- without a new grant.
do $$
declare
    recipient text;
begin
    for recipient in
        select distinct case when acl.grantee = 0 then 'public' else acl.grantee::regrole::text end
        from pg_proc, aclexplode(proacl) as acl
        where pg_proc.oid = 'pgbroker.clock()'::regprocedure
    loop
        execute format('grant execute on function pgbroker.insert_job_v1, pgbroker.enqueue to %s', recipient);
    end loop;
end
$$;
