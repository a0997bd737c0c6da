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

drop function pgbroker.charge_quotas;
drop table pgbroker.enqueue_quota;
alter table pgbroker.job_type drop column enqueue_rules;
