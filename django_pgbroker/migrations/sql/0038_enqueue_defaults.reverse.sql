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

alter table pgbroker.job_type drop column enqueue_defaults;
