-- pgbroker.enqueue applies quotas and sequence keys, and warns about the options that it can't apply.

-- Written by migrate and by starting workers. See runtime/enqueue_rules.py. Null for a plain job type.
alter table pgbroker.job_type add column enqueue_rules jsonb;

-- The quotas in the settings of the project "owner". The kind "queue" is a queue's max_pending. The other kinds are the
-- options of a tenant, or of every tenant if the name is '*'.
create table pgbroker.enqueue_quota (
    owner       text not null,
    kind        text not null,
    name        text not null,
    maximum     bigint not null,
    per_seconds double precision,
    -- Whether a session may reuse a measurement, as in operations/enqueue/backpressure.py.
    is_large    boolean not null,
    primary key (owner, kind, name)
);

-- Internal. Raises an error unless one more job fits, and counts it towards the enqueue rate. It runs as the owner, because
-- a producer may have no right to read jobs. The queries are those of store/limits/quotas.sql. A test compares them.
create function pgbroker.charge_quotas(quota_owner text, queue_name text, tenant_name text, bytes bigint) returns void
language plpgsql volatile strict security definer
set search_path = pg_catalog, pg_temp
set plan_cache_mode = force_custom_plan
as $$
declare
    scope text := coalesce(current_setting('pgbroker.tenants', true), '');
    quota record;
    measured jsonb;
    used bigint;
    started timestamptz;
    valid_until timestamptz;
begin
    perform set_config('pgbroker.tenants', '*', true);
    for quota in
        select wanted.*, stored.maximum, stored.per_seconds, stored.is_large
        from (
            values
                ('queue', queue_name, 1), ('max_pending', tenant_name, 1), ('max_bytes', tenant_name, bytes),
                ('enqueue_rate', tenant_name, 1)
        ) as wanted (kind, name, amount)
        cross join lateral (
            select * from pgbroker.enqueue_quota
            where owner = quota_owner and kind = wanted.kind and name in (wanted.name, '*')
            order by name = '*'
            limit 1
        ) as stored
    loop
        started := clock_timestamp();
        measured := nullif(current_setting('pgbroker.measured_' || quota.kind, true), '');
        used := measured ->> 'used';
        valid_until := measured ->> 'valid_until';
        if (quota.is_large and measured ->> 'name' = quota.name and started < valid_until) is not true then
            if quota.kind = 'queue' then
                used := pgbroker.count_queue_depth(queue_name, quota.maximum);
            elsif quota.kind = 'max_pending' then
                used := (
                    select count(*)
                    from (
                        with tenant as materialized (
                            select id from pgbroker.tenant where name = tenant_name::text
                        )
                        (
                            select id
                            from pgbroker.job
                            where tenant_id between (select id from tenant) and (select id from tenant) and tenant_id > 1
                              and state <> 1
                            order by tenant_id
                            limit quota.maximum::bigint
                        )
                        union all
                        (
                            select id
                            from pgbroker.job
                            where (select id from tenant) = 1 and tenant_id = 1 and state <> 1
                            limit quota.maximum::bigint
                        )
                    ) as waiting
                );
            elsif quota.kind = 'max_bytes' then
                used := (
                    select coalesce(sum((select octet_length(arguments::text) from pgbroker.job_payload where job_id = waiting.id)), 0)
                    from (
                        with tenant as materialized (
                            select id from pgbroker.tenant where name = tenant_name::text
                        )
                        (
                            select id
                            from pgbroker.job
                            where tenant_id between (select id from tenant) and (select id from tenant) and tenant_id > 1
                              and state <> 1
                            order by tenant_id
                            limit quota.maximum::bigint
                        )
                        union all
                        (
                            select id
                            from pgbroker.job
                            where (select id from tenant) = 1 and tenant_id = 1 and state <> 1
                            limit quota.maximum::bigint
                        )
                    ) as waiting
                );
            else
                used := (
                    select coalesce(sum(jobs), 0)
                    from (
                        select expires_at, jobs
                        from pgbroker.enqueue_count
                        where tenant_id = (select id from pgbroker.tenant where name = tenant_name::text) and expires_at > pgbroker.clock()
                        order by expires_at
                        limit quota.maximum::bigint
                    ) as recent
                );
            end if;
            valid_until := clock_timestamp() + least((clock_timestamp() - started) * 20, interval '5 seconds');
        end if;
        used := used + quota.amount;
        if used > quota.maximum and quota.kind = 'queue' then
            raise using
                errcode = 'PB001',
                message = format('Queue %L is full: its max_pending is %s.', queue_name, quota.maximum),
                hint = 'Try again later, add workers, or raise the limit in PGBROKER[''QUEUES''].';
        elsif used > quota.maximum then
            raise using
                errcode = 'PB002',
                message = format('Tenant %L would exceed its %s of %s.', tenant_name, quota.kind, quota.maximum),
                hint = 'Try again later, or raise the quota in PGBROKER[''TENANTS''].';
        end if;
        if quota.is_large then
            measured := jsonb_build_object('name', quota.name, 'used', used, 'valid_until', valid_until);
            perform set_config('pgbroker.measured_' || quota.kind, measured::text, false);
        end if;
        if quota.kind = 'enqueue_rate' then
            insert into pgbroker.enqueue_count (tenant_id, expires_at, jobs)
            select id, pgbroker.clock() + make_interval(secs => quota.per_seconds::float8), 1::int
            from pgbroker.tenant
            where name = tenant_name::text;
        end if;
    end loop;
    perform set_config('pgbroker.tenants', scope, true);
end
$$;

-- Replacing the function keeps its grants. It needs no privilege that its callers didn't need before.
create or replace function pgbroker.enqueue(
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
    rules jsonb := (select enqueue_rules from pgbroker.job_type as known where known.name = enqueue.job_type);
    skipped text[] := array(select jsonb_array_elements_text(rules -> 'skipped'));
    key_parts text[];
    sequence_key text;
    new_job_id bigint;
begin
    if problem is not null then
        raise invalid_parameter_value using message = problem;
    end if;
    if rules ? 'sequence' then
        -- A part is null unless Python is certain to write the same text. See KeyTemplate.render().
        key_parts := array(
            select case
                when given is null then part ->> 'default'
                when jsonb_typeof(given) = 'null' then ''
                when jsonb_typeof(given) = 'boolean' or given::text ~ '^-?[0-9]+$' then given::text
                when given::text ~ '^"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"$' then given #>> '{}'
                when jsonb_typeof(given) = 'string' and (part -> 'is_text')::boolean
                    and arguments -> 'pgbroker.types' -> (part ->> 'name') is null then given #>> '{}'
            end
            from jsonb_array_elements(rules #> '{sequence, parts}') with ordinality as listed (part, position)
            cross join lateral (select arguments -> (part ->> 'name') as given) as argument
            order by position
        );
        if version <> (rules #>> '{sequence, version}')::int then
            skipped := skipped || format('sequence_key (the current version is %s)', rules #>> '{sequence, version}');
        elsif array_position(key_parts, null) is not null then
            skipped := skipped || format(
                'sequence_key (the argument %L is missing, or is not an integer, a plain string or a lowercase UUID)',
                rules #> '{sequence, parts}' -> array_position(key_parts, null) - 1 ->> 'name'
            );
        else
            sequence_key := format(rules #>> '{sequence, pattern}', variadic key_parts);
        end if;
    end if;
    if arguments ?| array(select jsonb_array_elements_text(rules -> 'sensitive')) then
        skipped := skipped || 'sensitive (the arguments are stored unencrypted)'::text;
    end if;
    -- A tenant that the caller can't see is reported as unknown below.
    if rules ? 'quota_owner' and exists (select from pgbroker.tenant as known where known.name = enqueue.tenant) then
        if has_function_privilege('pgbroker.charge_quotas(text, text, text, bigint)', 'execute') then
            perform pgbroker.charge_quotas(rules ->> 'quota_owner', queue, tenant, octet_length(arguments::text));
        else
            raise warning using
                errcode = '01PB1',
                message = format('Job type %L was enqueued without checking max_pending and tenant quotas.', job_type),
                hint = format('Run: GRANT EXECUTE ON FUNCTION pgbroker.charge_quotas TO %I;', current_user);
        end if;
    end if;
    new_job_id := pgbroker.insert_job_v1(
        json_build_object(
            'queue', queue, 'job_type', job_type, 'tenant', tenant, 'version', version, 'priority', priority,
            'max_attempts', max_attempts, 'timeout_seconds', timeout_seconds, 'start_at', run_at,
            'correlation_id', correlation_id, 'created_by', created_by, 'unmet', 0
        ),
        arguments,
        case when sequence_key is not null then jsonb_build_object('pgbroker.sequence', sequence_key) end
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
    if cardinality(skipped) > 0 then
        raise warning using
            errcode = '01PB1',
            message = format('Job type %L was enqueued without: %s.', job_type, array_to_string(skipped, ', ')),
            hint = 'Enqueue this job type from Python, or enqueue a plain job whose handler enqueues it.';
    end if;
    return new_job_id;
end
$$;

revoke all on pgbroker.enqueue_quota from public;
revoke all on function pgbroker.charge_quotas from public;

-- Roles that can enqueue from SQL or store limits need no new grant after this migration.
do $$
declare
    recipient text;
    privileges text;
begin
    for recipient in
        select case when acl.grantee = 0 then 'public' else acl.grantee::regrole::text end
        from pg_proc, aclexplode(proacl) as acl
        where pg_proc.oid = 'pgbroker.enqueue'::regproc
    loop
        execute format('grant execute on function pgbroker.charge_quotas to %s', recipient);
    end loop;
    for recipient, privileges in
        select
            case when acl.grantee = 0 then 'public' else acl.grantee::regrole::text end,
            string_agg(acl.privilege_type, ', ')
        from pg_class, aclexplode(relacl) as acl
        where pg_class.oid = 'pgbroker.job_limit'::regclass
        group by 1
    loop
        execute format('grant %s on pgbroker.enqueue_quota to %s', privileges, recipient);
    end loop;
end
$$;
