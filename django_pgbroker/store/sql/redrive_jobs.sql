-- purpose: send finished jobs back to their queues, as the same jobs
-- params:  ids bigint[], keep_attempts boolean (one more than were used; else all of them anew),
--          timeout_seconds int (of a job that was archived before its own was kept),
--          is_revival boolean (they never began and come back to their former times, with what waited for them)
-- returns: id, state, queue (name), run_group_id
-- moves:   dead | cancelled | expired -> pending | scheduled | blocked
-- locks:   the archived rows, which the caller holds, as it holds what these jobs wait for; their edges
-- index:   archived_job_pkey
-- Its expiry and deadline are gone: they have passed, or are of another life. So are passed deadlines of its open edges,
-- unless it is revived.
-- Whoever was cancelled because of it is told, and comes back.
with taken as materialized (
    delete from pgbroker.archived_job
    where id = any (%(ids)s::bigint[]) and state in (11, 12, 13)
    returning id, tenant_id, queue_id, job_type_id, run_group_id, created_at, timeout_seconds, priority, attempt,
              max_attempts, deaths, interruptions, version, arguments, headers, correlation_id, created_by, fingerprint,
              case when %(is_revival)s::boolean then greatest(available_at, pgbroker.clock())
                  else pgbroker.clock()
              end as available_at,
              (select count(*) from pgbroker.job_dependency where job_id = archived_job.id and not satisfied) as unmet,
              state as former_state
),
opened as (
    update pgbroker.job_dependency
    set failed_at = null, reason = null,
        deadline_at = case when %(is_revival)s::boolean or deadline_at > pgbroker.clock() then deadline_at end
    where job_id = any (array(select id from taken where unmet > 0)) and not satisfied
),
told as (
    insert into pgbroker.parent_ending (job_id)
    select id
    from taken
    where exists (
        select from pgbroker.job_dependency where depends_on_job_id = taken.id and depends_on_job_id is not null
        offset 0
    )
),
uncounted as (
    insert into pgbroker.error_delta (fingerprint, tenant_id, queue_id, job_type_id, seen, died, occurred_at, job_id)
    select fingerprint, tenant_id, queue_id, job_type_id, 0, -count(*), pgbroker.clock(), max(id)
    from taken
    where former_state = 13 and fingerprint > 0
    group by 1, 2, 3, 4
),
grouped as (
    insert into pgbroker.run_group_delta (run_group_id, failed, cancelled, expired)
    select
        run_group_id, -count(*) filter (where former_state = 13), -count(*) filter (where former_state = 11),
        -count(*) filter (where former_state = 12)
    from taken
    where run_group_id is not null
    group by run_group_id
),
paid as (
    insert into pgbroker.job_payload (job_id, version, arguments, headers, correlation_id, created_by)
    select id, version, arguments, headers, correlation_id, created_by
    from taken
)
insert into pgbroker.job (
    id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at, claim_order, timeout_seconds, state,
    unmet, priority, attempt, max_attempts, deaths, interruptions, is_tracked
)
overriding system value
select
    id, tenant_id, queue_id, job_type_id, run_group_id, created_at, available_at,
    available_at
        - priority * (select ageing_seconds from pgbroker.queue where queue.id = taken.queue_id) * interval '1 second',
    coalesce(timeout_seconds, %(timeout_seconds)s::int),
    case when unmet > 0 then 3 when available_at > pgbroker.clock() then 2 else 0 end, unmet, priority,
    case when %(keep_attempts)s::boolean then least(attempt, 999) else 0 end,
    case when %(keep_attempts)s::boolean then greatest(max_attempts, least(attempt, 999) + 1) else max_attempts end,
    case when %(keep_attempts)s::boolean then deaths else 0 end,
    case when %(keep_attempts)s::boolean then interruptions else 0 end,
    exists (select from pgbroker.job_step where job_step.job_id = taken.id)
from taken
returning id, state, (select name from pgbroker.queue where queue.id = queue_id), run_group_id
