-- The SQL for job_changes.py: change jobs whose rows the caller has locked.


-- name: release_blocked_jobs
-- purpose: satisfy all remaining dependencies of blocked jobs
-- params:  ids bigint[], reason text
-- returns: id; a job with an edge that another transaction is satisfying is unblocked by that transaction
-- moves:   blocked -> pending | scheduled
-- locks:   edges, skipping those that an acknowledgement is satisfying; job rows, which the caller has locked
-- index:   job_dependency_child, job_pkey
with edge as materialized (
    select id, job_id
    from pgbroker.job_dependency
    where id = any (array(
        select id from pgbroker.job_dependency where job_id = any (%(ids)s::bigint[]) and not satisfied
    )) and not satisfied
    order by id
    for update skip locked
),
satisfied as (
    update pgbroker.job_dependency
    set satisfied = true, reason = %(reason)s::text
    where id = any (array(select id from edge))
),
counted as materialized (
    select coalesce(array_agg(job_id order by job_id), '{}') as job_ids,
           coalesce(array_agg(edges order by job_id), '{}') as edges
    from (
        select job_id, sum(edges)::int as edges
        from (
            select child.job_id, (
                select count(*) from pgbroker.job_dependency where job_id = child.job_id and not satisfied
            ) as edges
            from (select distinct job_id from unnest(%(ids)s::bigint[]) as item (job_id)) as child
            union all
            select job_id, -1 from edge
        ) as change
        group by job_id
    ) as rest
)
update pgbroker.job
set unmet = (select edges from counted)[width_bucket(id, (select job_ids from counted))],
    {{ unblock_unless((select edges from counted)[width_bucket(id, (select job_ids from counted))] > 0) }}
where id = any (%(ids)s::bigint[]) and {{ is_blocked }}
returning id;


-- name: redrive_jobs
-- purpose: requeue finished jobs, keeping their IDs
-- params:  ids bigint[], keep_attempts boolean (keep the count and allow at least one more, instead of resetting it),
--          timeout_seconds int (for jobs that were archived without one), is_revival boolean (they were cancelled by a
--          parent before starting, and keep their start times), at_most_once text[] (names of job types)
-- returns: id, state, queue (name), run_group_id
-- moves:   dead | cancelled | expired -> pending | scheduled | blocked
-- locks:   the archived rows and the jobs' parents, which the caller has locked; their edges
-- index:   archived_job_pkey
-- A job's expiry and deadline are cleared, because they applied to its previous run. So are the passed deadlines of its
-- unsatisfied edges, unless is_revival is set.
-- The interruptions of an at-most-once job are always reset, because a worker refuses to start it if it has any.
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
        deadline_at = case
            when %(is_revival)s::boolean or deadline_seconds is null and deadline_at > pgbroker.clock() then deadline_at
        end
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
        case when kept and (select name from pgbroker.job_type where job_type.id = taken.job_type_id) <> all (%(at_most_once)s::text[])
            then interruptions else 0
        end as interruptions,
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
    from (
        select id, payload.*
        from new_job
        -- The count of timeouts starts again with the attempts. The other columns are those of new_job.
        cross join lateral (
            select {{ kept_payload_columns }}
            from (
                select case when new_job.attempt = 0 and new_job.headers ? 'pgbroker.timeouts' then
                    nullif(new_job.headers - 'pgbroker.timeouts', '{}')
                else new_job.headers end
            ) as reset (headers)
        ) as payload
    ) as redriven
)
select id, state, (select name from pgbroker.queue where queue.id = queue_id), run_group_id
from inserted;


-- name: edit_dead_letter
-- purpose: replace a dead letter's arguments before a redrive
-- params:  id bigint, arguments jsonb, version int
-- locks:   the archived row, which the caller has locked
-- index:   archived_job_pkey
update pgbroker.archived_job
set arguments = %(arguments)s::jsonb, version = %(version)s::int
where id = %(id)s::bigint and state = {{ job.dead }};


-- name: edit_payload
-- purpose: replace a waiting job's arguments
-- params:  id bigint, arguments jsonb, version int
-- moves:   parked -> pending
-- locks:   the payload's row; the caller has locked the job's
-- index:   job_payload_pkey, job_pkey
-- A job that is parked on a key is woken, because its new arguments may need other keys. Any other job is rewritten
-- unchanged, so that a claim with an older snapshot skips it (see lease_jobs).
with edited as (
    update pgbroker.job_payload
    set arguments = %(arguments)s::jsonb, version = %(version)s::int
    where job_id = %(id)s::bigint
),
woken as (
    update pgbroker.job
    set {{ unpark }}
    where id = %(id)s::bigint and parked_on > 0
)
update pgbroker.job set priority = priority where id = %(id)s::bigint and (parked_on > 0) is not true;


-- name: find_job_to_clone
-- purpose: read the values that a clone copies from a live or archived job
-- params:  id bigint
-- returns: tenant (name), arguments and headers as text, the other kept columns as a JSON object, tags; no row when the job
--          or its payload does not exist
-- index:   job_pkey, job_payload_pkey, archived_job_pkey, job_tag_job
-- The clone of a forwarded task has its own result ID. No clone has timed out or has a failed step.
select
    (select name from pgbroker.tenant where tenant.id = tenant_id), arguments::text,
    (headers #- '{pgbroker.task,result_id}' #- '{pgbroker.timeouts}' #- '{pgbroker.failed_step}')::text,
    (to_jsonb(original) - 'arguments' - 'headers' - 'run_group_id')::text,
    array(select tag from pgbroker.job_tag where job_id = %(id)s::bigint)
from (
    select {{ kept_job_columns }}, {{ kept_payload_columns }}
    from pgbroker.job
    cross join lateral (select * from pgbroker.job_payload where job_id = job.id offset 0) as payload
    where id = %(id)s::bigint
    union all
    select {{ kept_job_columns }}, {{ kept_payload_columns }}
    from pgbroker.archived_job
    where id = %(id)s::bigint
    limit 1
) as original;


-- name: lock_keys_of_job
-- purpose: lock the unique and debounce keys that a job holds, whichever name and version they were computed from
-- params:  id bigint
-- returns: key, whether it was locked
-- locks:   the keys' rows, skipping locked rows: a producer that holds one may be waiting for the job
-- This scans the table. An index on job_id would slow down every enqueue with a key for the sake of rare edits.
with owned as materialized (
    select id from pgbroker.job_key where job_id = %(id)s::bigint and request is null
),
locked as materialized (
    select id from pgbroker.job_key where id = any (array(select id from owned)) for update skip locked
)
select id::text, id in (select id from locked) from owned;


-- name: discard_jobs
-- purpose: turn dead letters into cancelled jobs, which retention deletes with the rest of the history
-- params:  ids bigint[], actor text, reason text (or null)
-- returns: id
-- moves:   dead -> cancelled
-- locks:   the archived rows, which the caller has locked
-- index:   archived_job_pkey
-- The start of the reason is a stored format: DISCARDED in domain/states.py.
with discarded as materialized (
    delete from pgbroker.archived_job
    where id = any (%(ids)s::bigint[]) and state = {{ job.dead }}
    returning *
),
uncounted as (
    insert into pgbroker.error_delta (fingerprint, tenant_id, queue_id, job_type_id, seen, died, occurred_at, job_id)
    select fingerprint, tenant_id, queue_id, job_type_id, 0, -count(*), pgbroker.clock(), max(id)
    from discarded
    where fingerprint > 0
    group by 1, 2, 3, 4
),
grouped as (
    insert into pgbroker.run_group_delta (run_group_id, failed, cancelled, culprit_id)
    select run_group_id, -count(*), count(*), min(id)
    from discarded
    where run_group_id is not null
    group by run_group_id
),
removed_steps as (
    delete from pgbroker.job_step
    where job_id = any (array(select id from discarded))
)
{{ archive_rows }}
from (
    select
        {{ kept_job_columns }}, {{ kept_payload_columns }}, attempt, deaths, interruptions, progress, result, fingerprint,
        error_class, error_message, culprit_id, {{ job.cancelled }} as state,
        concat_ws(': ', concat('discarded by ', %(actor)s::text), %(reason)s::text) as reason
    from discarded
) as ended
returning id;


-- name: move_jobs
-- purpose: move waiting jobs to another queue
-- params:  ids bigint[], queue text
-- returns: id; no row for a job that is already in that queue, and no rows if the queue doesn't exist
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_pkey
update pgbroker.job
set queue_id = (select id from pgbroker.queue where name = %(queue)s::text),
    fair_tenant_id = case when (select is_fair from pgbroker.queue where name = %(queue)s::text) then tenant_id end,
    claim_order = {{ job_order(available_at, priority, (select id from pgbroker.queue where name = %(queue)s::text)) }}
where id = any (%(ids)s::bigint[])
  and state <> {{ job.running }}
  and queue_id <> (select id from pgbroker.queue where name = %(queue)s::text)
returning id;


-- name: postpone_jobs
-- purpose: postpone jobs, except those that would expire first
-- params:  ids bigint[], run_at timestamptz
-- returns: id
-- moves:   pending -> scheduled
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_pkey
update pgbroker.job as job
set state = {{ job.scheduled }},
    available_at = %(run_at)s::timestamptz,
    claim_order = {{ job_order(%(run_at)s::timestamptz, priority, job.queue_id) }}
where id = any (%(ids)s::bigint[]) and state in ({{ job.pending }}, {{ job.scheduled }}) and expires_at > %(run_at)s::timestamptz
returning id;


-- name: release_jobs
-- purpose: make parked jobs pending, whatever their parked reason
-- params:  ids bigint[]
-- returns: id
-- moves:   parked -> pending
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_pkey
-- "state = parked" would let the planner scan the partial index of all parked jobs.
update pgbroker.job
set {{ unpark }}
where id = any (%(ids)s::bigint[]) and state > {{ job.blocked }}
returning id;


-- name: request_cancels
-- purpose: request the cancellation of running jobs; their workers stop them, and the acknowledgement archives them
-- params:  ids bigint[], actor text, reason text (or null)
-- returns: id; no row for a job that isn't running or already has a request, which is kept
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_running
update pgbroker.job
set cancel_requested_at = pgbroker.clock(), cancel_requested_by = %(actor)s::text, cancel_reason = %(reason)s::text
where id = any (%(ids)s::bigint[]) and state = {{ job.running }} and cancel_requested_at is null
returning id;


-- name: run_jobs_now
-- purpose: make scheduled jobs due at once
-- params:  ids bigint[]
-- returns: id
-- moves:   scheduled -> pending
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_pkey
-- "state = scheduled" would let the planner scan the partial index of all scheduled jobs.
update pgbroker.job as job
set state = {{ job.pending }},
    available_at = pgbroker.clock(),
    claim_order = {{ job_order(pgbroker.clock(), priority, job.queue_id) }}
where id = any (%(ids)s::bigint[]) and state not in ({{ job.pending }}, {{ job.running }}, {{ job.blocked }}, {{ job.parked }})
returning id;


-- name: set_job_priorities
-- purpose: change the priority of waiting jobs
-- params:  ids bigint[], priority int
-- returns: id; no row for a job that has this priority already
-- moves:   parked -> pending
-- locks:   the jobs' rows, which the caller has locked
-- index:   job_pkey
-- A job that moves ahead on a key is woken, because it may now be below the key's lower bound. A claim parks it again.
update pgbroker.job as job
set state = case when parked_on > 0 and priority < %(priority)s::int then {{ job.pending }} else state end,
    parked_reason = case when parked_on < 0 or priority > %(priority)s::int then parked_reason end,
    parked_on = case when parked_on < 0 or priority > %(priority)s::int then parked_on end,
    priority = %(priority)s::int,
    claim_order = {{ job_order(available_at, %(priority)s::int, job.queue_id) }}
where id = any (%(ids)s::bigint[]) and state <> {{ job.running }} and priority <> %(priority)s::int
returning id;
