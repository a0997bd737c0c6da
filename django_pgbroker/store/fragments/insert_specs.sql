-- Reads $1, a JSON array of JobSpec objects, into rows for insert_jobs: names become IDs and durations become times.
-- A spec whose queue, job type or tenant does not exist has no row. "ordinality" is its position in the array.
select
    given.*, queue.id as queue_id, queue.ageing_seconds, job_type.id as job_type_id, tenant.id as tenant_id,
    pgbroker.clock() as created_at,
    greatest(pgbroker.clock(), start_at, pgbroker.clock() + make_interval(secs => start_in)) as available_at,
    least(expire_at, pgbroker.clock() + make_interval(secs => expire_in)) as expires_at,
    least(finish_at, pgbroker.clock() + make_interval(secs => finish_in)) as deadline_at,
    null::bigint as id, 0 as attempt, 0 as deaths, 0 as interruptions, false as is_tracked
from rows from (
    jsonb_to_recordset($1) as (
        queue text, job_type text, tenant text, version int, priority int, max_attempts int, timeout_seconds int,
        start_in float8, start_at timestamptz, expire_in float8, expire_at timestamptz, finish_in float8,
        finish_at timestamptz, correlation_id text, created_by text, run_group_id bigint, unmet int
    )
) with ordinality as given
cross join lateral (select id, ageing_seconds from pgbroker.queue where name = given.queue offset 0) as queue
cross join lateral (select id from pgbroker.job_type where name = given.job_type offset 0) as job_type
cross join lateral (select id from pgbroker.tenant where name = given.tenant offset 0) as tenant
