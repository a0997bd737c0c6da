-- purpose: note occurrences that nobody has made yet, and store a job for each, with its key; a backfill also makes those
--          that were noted as missed or skipped, and what is told of them stays
-- params:  by position: schedule_ids bigint[], scheduled_for timestamptz[], causes smallint[],
--          details text[] (JSON, or null), queues text[], job_types text[], tenants text[], keys text[],
--          available_at timestamptz[], expires_seconds float8[], deadline_seconds float8[], timeouts int[],
--          priorities int[], max_attempts int[], versions int[], arguments text[] (JSON), headers text[] (JSON, or null),
--          creators text[]
-- returns: position, job_id (null where the occurrence is there already); no row where a queue, job type or tenant does
--          not exist
-- moves:   -> pending | scheduled
-- locks:   the new rows; an occurrence or a key that another transaction is about to store is waited for
-- index:   schedule_run_occurrence_key
with given as materialized (
    select
        item.*,
        queue.id as queue_id,
        queue.ageing_seconds,
        job_type.id as job_type_id,
        tenant.id as tenant_id,
        pgbroker.clock() as asked_at,
        nextval(pg_get_serial_sequence('pgbroker.job', 'id')) as job_id
    from unnest(
        %(schedule_ids)s::bigint[], %(scheduled_for)s::timestamptz[], %(causes)s::smallint[], %(details)s::text[],
        %(queues)s::text[], %(job_types)s::text[], %(tenants)s::text[], %(keys)s::text[],
        %(available_at)s::timestamptz[], %(expires_seconds)s::float8[], %(deadline_seconds)s::float8[],
        %(timeouts)s::int[], %(priorities)s::int[], %(max_attempts)s::int[], %(versions)s::int[],
        %(arguments)s::text[], %(headers)s::text[], %(creators)s::text[]
    ) with ordinality as item (
        schedule_id, scheduled_for, cause, details, queue, job_type, tenant, key, available_at, expires_seconds,
        deadline_seconds, timeout_seconds, priority, max_attempts, version, arguments, headers, created_by, position
    )
    join pgbroker.queue on queue.name = item.queue
    join pgbroker.job_type on job_type.name = item.job_type
    join pgbroker.tenant on tenant.name = item.tenant
), noted as (
    insert into pgbroker.schedule_run as run (schedule_id, scheduled_for, state, cause, job_id, details)
    select schedule_id, scheduled_for, 0, cause, job_id, details::jsonb
    from given
    order by schedule_id, scheduled_for
    on conflict (schedule_id, scheduled_for) do update
    set state = 0, cause = excluded.cause, job_id = excluded.job_id
    where excluded.cause = 3 and run.state <> 0
    returning job_id
), made as materialized (
    select
        given.*,
        greatest(given.asked_at, given.available_at) as starts_at,
        given.asked_at + make_interval(secs => given.deadline_seconds) as deadline_at,
        given.asked_at + make_interval(secs => given.expires_seconds) as expires_at
    from given
    join noted using (job_id)
), stored as (
    insert into pgbroker.job (
        id, tenant_id, queue_id, job_type_id, created_at, available_at, claim_order, expires_at, deadline_at,
        timeout_seconds, state, priority, max_attempts
    )
    overriding system value
    select
        job_id, tenant_id, queue_id, job_type_id, asked_at, starts_at,
        starts_at - make_interval(secs => priority * ageing_seconds),
        coalesce(least(expires_at, deadline_at), 'infinity'), deadline_at,
        timeout_seconds, case when starts_at <= asked_at then 0 else 2 end, priority, max_attempts
    from made
    order by job_id
), paid as (
    insert into pgbroker.job_payload (job_id, version, arguments, headers, created_by)
    select job_id, version, arguments::jsonb, headers::jsonb, created_by
    from made
), christened as (
    insert into pgbroker.job_name (tenant_id, name, job_id)
    select tenant_id, key, job_id
    from made
)
select given.position::int, made.job_id
from given
left join made using (position);
