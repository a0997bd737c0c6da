-- purpose: give jobs that have not started the arguments and the options of a newer enqueue
-- params:  ids bigint[] (sorted, unique), and by the same position: specs text[] (JSON of a pgbroker.job_spec), arguments text[]
--          (JSON), headers text[] (JSON or null), waits float8[] and max_waits float8[] (null unless debounced)
-- returns: nothing
-- moves:   pending | parked -> scheduled
-- locks:   the jobs' rows, which the caller has locked, and their payloads
-- index:   job_pkey, job_payload_pkey
-- A pending job becomes scheduled, and is promoted when it is due. So does a job that is parked on a key, which may have changed.
-- A job that is due and stays due keeps its place. max_wait only limits the wait of the debounce, and no longer delay.
with payload as (
    update pgbroker.job_payload as old
    set (arguments, headers, version, correlation_id) = (
        select
            (%(arguments)s::text[])[position]::jsonb,
            case when old.headers ? 'pgbroker.schedule' then
                coalesce(given.headers, '{}') || jsonb_build_object('pgbroker.schedule', old.headers -> 'pgbroker.schedule')
            else given.headers end,
            spec.version, coalesce(spec.correlation_id, old.correlation_id)
        from width_bucket(old.job_id, %(ids)s::bigint[]) as position,
            json_populate_record(null::pgbroker.job_spec, (%(specs)s::text[])[position]::json) as spec,
            lateral (select (%(headers)s::text[])[position]::jsonb as headers) as given
    )
    where job_id = any (%(ids)s::bigint[])
)
update pgbroker.job as job
set state = case when state = {{ job.pending }} or parked_on > 0 then {{ job.scheduled }} else state end,
    parked_reason = case when parked_on < 0 then parked_reason end,
    parked_on = case when parked_on < 0 then parked_on end,
    (
        queue_id, job_type_id, priority, max_attempts, timeout_seconds, expires_at, deadline_at, available_at, claim_order,
        fair_tenant_id, sequence_id
    ) = (
        select
            new.queue_id, new.job_type_id, new.priority, new.max_attempts, new.timeout_seconds, new.expires_at, new.deadline_at,
            merged.start_at, {{ claim_order(merged.start_at, new.priority, new.ageing_seconds) }},
            case when new.is_fair then job.tenant_id end,
            {{ key_id(0, job.tenant_id, (%(headers)s::text[])[position]::jsonb ->> 'pgbroker.sequence') }}
        from width_bucket(job.id, %(ids)s::bigint[]) as position
        cross join lateral (
            {{ resolve_specs(json_populate_record(null::pgbroker.job_spec, (%(specs)s::text[])[position]::json)) }}
        ) as new
        cross join lateral (
            select case
                when new.available_at <= pgbroker.clock() then least(job.available_at, new.available_at)
                when new.available_at <= pgbroker.clock() + make_interval(secs => (%(waits)s::float8[])[position]) then
                    least(new.available_at, job.created_at + make_interval(secs => (%(max_waits)s::float8[])[position]))
                else new.available_at
            end as start_at
        ) as merged
    )
where id = any (%(ids)s::bigint[]) and state <> {{ job.running }}
