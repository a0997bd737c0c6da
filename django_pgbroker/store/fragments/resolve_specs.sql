-- Turn the rows of the table expression $1, which has the columns of pgbroker.job_spec, into rows for insert_jobs. Names
-- become IDs and durations become times. A spec whose queue, job type or tenant does not exist has no row.
select *, {{ initial_state }}
from (
    select
        given.*, queue.id as queue_id, queue.ageing_seconds, queue.is_fair, job_type.id as job_type_id,
        tenant.id as tenant_id,
        pgbroker.clock() as created_at,
        greatest(pgbroker.clock(), start_at, pgbroker.clock() + make_interval(secs => start_in)) as available_at,
        least(expire_at, pgbroker.clock() + make_interval(secs => expire_in)) as latest_start,
        least(finish_at, pgbroker.clock() + make_interval(secs => finish_in)) as deadline_at,
        null::bigint as id, 0 as attempt, 0 as deaths, 0 as interruptions, false as is_tracked
    from $1 as given
    cross join lateral (select id, ageing_seconds, is_fair from pgbroker.queue where name = given.queue offset 0) as queue
    cross join lateral (select id from pgbroker.job_type where name = given.job_type offset 0) as job_type
    cross join lateral (select id from pgbroker.tenant where name = given.tenant offset 0) as tenant
) as resolved
