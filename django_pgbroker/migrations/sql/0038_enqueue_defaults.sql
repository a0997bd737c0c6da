-- pgbroker.enqueue applies the defaults of the job type and the settings, and the same limits as Python.

-- Written by migrate and by starting workers. See runtime/enqueue_rules.py. It isn't part of enqueue_rules, because
-- workers of earlier releases overwrite that column.
alter table pgbroker.job_type add column enqueue_defaults jsonb;

create or replace function pgbroker.enqueue(
    job_type text,
    arguments jsonb default '{}',
    queue text default null,
    priority bigint default null,
    run_at timestamptz default null,
    max_attempts bigint default null,
    timeout_seconds bigint default null,
    tenant text default 'default',
    correlation_id text default null,
    created_by text default null,
    version bigint default null
) returns bigint
language plpgsql volatile
as $$
declare
    rules jsonb;
    defaults jsonb;
    longest_timeout bigint;
    max_bytes bigint;
    stored_text text := arguments::text;
    problem text := case
        when length(left(job_type, 201)) > 200 then 'job_type must have at most 200 characters.'
        when length(left(queue, 101)) > 100 then 'queue must have at most 100 characters.'
        when length(left(tenant, 101)) > 100 then 'tenant must have at most 100 characters.'
    end;
    skipped text[];
    key_parts text[];
    sequence_key text;
    headers jsonb;
    new_job_id bigint;
begin
    if problem is not null then
        raise invalid_parameter_value using message = problem;
    end if;
    select enqueue_rules, enqueue_defaults into rules, defaults
    from pgbroker.job_type as known
    where known.name = enqueue.job_type;
    -- The default settings, for a job type whose own values have not been stored yet.
    defaults := coalesce(defaults, '{
        "queue": "default", "priority": 0, "max_attempts": 10, "timeout_seconds": 300, "version": 1,
        "longest_timeout": 2592000, "max_bytes": 16777216, "max_header_bytes": 65536
    }');
    if queue is null then
        queue := coalesce(
            defaults -> 'tenant_queues' ->> left(encode(sha256(convert_to(tenant, 'UTF8')), 'hex'), 16),
            defaults ->> 'queue'
        );
    end if;
    priority := coalesce(priority, (defaults ->> 'priority')::bigint);
    max_attempts := coalesce(max_attempts, (defaults ->> 'max_attempts')::bigint);
    timeout_seconds := coalesce(timeout_seconds, (defaults ->> 'timeout_seconds')::bigint);
    version := coalesce(version, (defaults ->> 'version')::bigint);
    longest_timeout := defaults ->> 'longest_timeout';
    max_bytes := defaults ->> 'max_bytes';
    headers := defaults -> 'headers';
    skipped := array_remove(array(select jsonb_array_elements_text(rules -> 'skipped')), 'tags');
    problem := case
        when jsonb_typeof(arguments) is distinct from 'object' then 'arguments must be a JSON object.'
        -- Python measures JSON without the space that jsonb prints after each comma and colon. json_strip_nulls()
        -- writes no spaces, and keeps a member whose null is replaced by a value of the same length.
        when octet_length(stored_text) > max_bytes and (
            octet_length(stored_text) > max_bytes * 1.5
            or octet_length(json_strip_nulls(replace(stored_text, ': null', ': true')::json)::text) > max_bytes
        ) then format(
            'arguments must have at most %s bytes of JSON. Store the data elsewhere and pass a reference to it.',
            to_char(max_bytes, 'FM999,999,999')
        )
        when arguments @? 'strict $.**{100} ? (@.type() == "object" || @.type() == "array")'
            then 'arguments must be nested at most 100 levels deep.'
        when octet_length(stored_text) > 4200 and jsonb_path_exists(
            arguments, 'strict $.** ? (@.abs() >= $most)', jsonb_build_object('most', 2::numeric ^ 14000), true
        ) then 'arguments must have no number of more than 14,000 bits.'
        when (priority between -100 and 100) is not true then 'priority must be between -100 and 100.'
        when not isfinite(run_at) or run_at > pgbroker.clock() + interval '100 years'
            then 'run_at must be at most 100 years in the future.'
        when max_attempts not between 1 and 1000 then 'max_attempts must be between 1 and 1,000.'
        when timeout_seconds not between 1 and longest_timeout
            then format('timeout_seconds must be between 1 and %s.', to_char(longest_timeout, 'FM999,999,999'))
        when length(left(correlation_id, 201)) not between 1 and 200
            then 'correlation_id must have 1 to 200 characters.'
        when length(left(created_by, 201)) not between 1 and 200 then 'created_by must have 1 to 200 characters.'
        when version not between 1 and 32767 then 'version must be between 1 and 32,767.'
    end;
    if problem is not null then
        raise invalid_parameter_value using message = problem;
    end if;
    if defaults -> 'other_databases' ? queue then
        raise undefined_object using
            message = format('Queue %L is in the database %L.', queue, defaults -> 'other_databases' ->> queue),
            hint = 'Connect to that database.';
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
            headers := coalesce(headers, '{}') || jsonb_build_object('pgbroker.sequence', sequence_key);
            if octet_length(headers::text) > (defaults ->> 'max_header_bytes')::bigint then
                raise invalid_parameter_value using message = format(
                    'sequence_key must have less than %s bytes. Use shorter arguments in the key.',
                    to_char((defaults ->> 'max_header_bytes')::bigint, 'FM999,999,999')
                );
            end if;
        end if;
    end if;
    if arguments ?| array(select jsonb_array_elements_text(rules -> 'sensitive')) then
        skipped := skipped || 'sensitive'::text;
    end if;
    if cardinality(skipped) > 0 then
        raise feature_not_supported using
            message = format('SQL cannot apply these options of job type %L: %s.', job_type, array_to_string(skipped, ', ')),
            hint = 'Enqueue this job type from Python or over HTTP, or enqueue a plain job whose handler enqueues it.';
    end if;
    -- A tenant that the caller can't see is reported as unknown below.
    if rules ? 'quota_owner' and exists (select from pgbroker.tenant as known where known.name = enqueue.tenant) then
        if not has_function_privilege('pgbroker.charge_quotas(text, text, text, bigint)', 'execute') then
            raise insufficient_privilege using
                message = 'This login cannot check max_pending and tenant quotas.',
                hint = format('Run: GRANT EXECUTE ON FUNCTION pgbroker.charge_quotas TO %I;', current_user);
        end if;
        perform pgbroker.charge_quotas(rules ->> 'quota_owner', queue, tenant, octet_length(stored_text));
    end if;
    new_job_id := pgbroker.insert_job_v1(
        json_build_object(
            'queue', queue, 'job_type', job_type, 'tenant', tenant, 'version', version, 'priority', priority,
            'max_attempts', max_attempts, 'timeout_seconds', timeout_seconds, 'start_at', run_at,
            'correlation_id', correlation_id, 'created_by', created_by, 'unmet', 0
        ),
        arguments,
        headers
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
    if defaults ? 'tags' then
        if not has_table_privilege('pgbroker.job_tag', 'insert') then
            raise insufficient_privilege using
                message = format('This login cannot store the tags of job type %L.', job_type),
                hint = format('Run: GRANT INSERT ON pgbroker.job_tag TO %I;', current_user);
        end if;
        insert into pgbroker.job_tag (job_id, tenant_id, tag)
        select new_job_id, (select id from pgbroker.tenant as known where known.name = enqueue.tenant), listed
        from jsonb_array_elements_text(defaults -> 'tags') as listed;
    end if;
    return new_job_id;
end
$$;

-- Roles that can insert jobs need no new grant after this migration.
do $$
declare
    recipient text;
begin
    for recipient in
        select case when acl.grantee = 0 then 'public' else acl.grantee::regrole::text end
        from pg_class, aclexplode(relacl) as acl
        where pg_class.oid = 'pgbroker.job'::regclass and acl.privilege_type = 'INSERT'
    loop
        execute format('grant insert on pgbroker.job_tag to %s', recipient);
    end loop;
end
$$;
