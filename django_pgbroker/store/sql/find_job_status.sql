-- purpose: read the status and worker of a live or finished job, before running it manually
-- params:  id bigint
-- returns: state, queue, whether the queue is paused, job type, worker name (or null), leased_at, available_at and
--          finished_at as epoch times, whether it has expired, whether a limit or a sequence applies; no row if the job
--          is unknown
-- moves:
-- locks:   none
-- index:   job_pkey
select
    found.state,
    queue.name,
    queue.paused_at is not null,
    (select name from pgbroker.job_type where job_type.id = found.job_type_id),
    (select name from pgbroker.worker where worker.id = found.worker_id),
    extract(epoch from found.leased_at)::float8,
    extract(epoch from found.available_at)::float8,
    extract(epoch from found.finished_at)::float8,
    found.is_expired,
    found.is_limited
from (
    select state, queue_id, job_type_id, worker_id, leased_at, available_at, null::timestamptz as finished_at,
        expires_at <= pgbroker.clock() as is_expired, {{ is_limited }} as is_limited
    from pgbroker.job
    where id = %(id)s::bigint
    union all
    select state, queue_id, job_type_id, null, null, available_at, finished_at, false, false
    from pgbroker.archived_job
    where id = %(id)s::bigint
) as found
join pgbroker.queue on queue.id = found.queue_id
limit 1
