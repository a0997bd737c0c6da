-- purpose: requeue finished jobs, keeping their IDs
-- params:  ids bigint[], keep_attempts boolean (keep the count and allow at least one more, instead of resetting it),
--          timeout_seconds int (for jobs that were archived without one), is_revival boolean (they were cancelled by a
--          parent before starting, and keep their start times)
-- returns: id, state, queue (name), run_group_id
-- moves:   dead | cancelled | expired -> pending | scheduled | blocked
-- locks:   the archived rows and the jobs' parents, which the caller has locked; their edges
-- index:   archived_job_pkey
-- A job's expiry and deadline are cleared, because they applied to its previous run. So are the passed deadlines of its
-- unsatisfied edges, unless is_revival is set.
-- A dependency update is added, which restores the jobs that were cancelled because of it.
with taken as materialized (
    delete from pgbroker.archived_job
    where id = any (%(ids)s::bigint[]) and state in ({{ job.cancelled }}, {{ job.expired }}, {{ job.dead }})
    returning id, tenant_id, queue_id, job_type_id, run_group_id, created_at, timeout_seconds, priority, attempt,
              max_attempts, deaths, interruptions, {{ kept_payload_columns }}, fingerprint,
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
    where former_state = {{ job.dead }} and fingerprint > 0
    group by 1, 2, 3, 4
),
grouped as (
    insert into pgbroker.run_group_delta (run_group_id, failed, cancelled, expired)
    select
        run_group_id, -count(*) filter (where former_state = {{ job.dead }}), -count(*) filter (where former_state = {{ job.cancelled }}),
        -count(*) filter (where former_state = {{ job.expired }})
    from taken
    where run_group_id is not null
    group by run_group_id
),
new_job as materialized (
    select
        id, tenant_id, queue_id, job_type_id, run_group_id, created_at,
        available_at, (select ageing_seconds from pgbroker.queue where queue.id = taken.queue_id),
        (select is_fair from pgbroker.queue where queue.id = taken.queue_id),
        null::timestamptz as latest_start, null::timestamptz as deadline_at,
        coalesce(timeout_seconds, %(timeout_seconds)s::int) as timeout_seconds, unmet, priority,
        case when kept then least(attempt, 999) else 0 end as attempt,
        case when kept then greatest(max_attempts, least(attempt, 999) + 1) else max_attempts end as max_attempts,
        case when kept then deaths else 0 end as deaths,
        case when kept then interruptions else 0 end as interruptions,
        exists (select from pgbroker.job_step where job_step.job_id = taken.id) as is_tracked,
        {{ kept_payload_columns }}
    from taken
    cross join (select %(keep_attempts)s::boolean) as attempts (kept)
),
inserted as (
    {{ insert_jobs(system) }}
    from (select *, {{ initial_state }} from new_job) as redriven
    order by id
    returning id, state, queue_id, run_group_id
),
inserted_payload as (
    {{ insert_payloads(id) }}
    from new_job
)
select id, state, (select name from pgbroker.queue where queue.id = queue_id), run_group_id
from inserted
