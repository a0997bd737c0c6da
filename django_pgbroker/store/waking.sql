-- The SQL for waking.py: find the queues that have work, and the workers that take turns to claim it.


-- name: check_queues
-- purpose: count the jobs that a worker could claim from each of its queues, and find when more become due
-- params:  queue_ids bigint[], and by the same position: type_lists bigint[] (a position in the next two);
--          job_type_lists text[], version_lists text[] (array literals, as for claim_jobs), most bigint
-- returns: one QueueCheck per queue, in order, except that its seconds count from the start of the statement
-- index:   job_claim, job_due, limit_key_due
-- It may count jobs that a limit or a circuit breaker blocks, but must not miss any. So a queue with more jobs than it
-- reads counts as full, whatever their types. A read-only server reports a job, because workers detect it by a failed claim.
select
    greatest(pending.jobs, current_setting('transaction_read_only')::boolean::int),
    due.jobs,
    date_part('epoch', pgbroker.clock() - least(pending.since, due.since)),
    (
        select date_part('epoch', available_at - pgbroker.clock())
        from pgbroker.job
        where queue_id = wanted.id and state = {{ job.scheduled }} and available_at > (select pgbroker.clock())
        order by available_at
        limit 1
    ),
    (
        select date_part('epoch', wake_at - pgbroker.clock())
        from pgbroker.limit_key
        where wake_queue_id = wanted.id and wake_at is not null
        order by wake_at
        limit 1
    ),
    date_part('epoch', clock_timestamp() - pgbroker.clock())
from unnest(%(queue_ids)s::bigint[], %(type_lists)s::bigint[]) with ordinality as wanted (id, list, position)
cross join lateral (
    select case when count(*) = %(most)s::bigint then count(*) else count(since) end as jobs, min(since) as since
    from (
        select case when expires_at > pgbroker.clock() and coalesce({{ payload_version }}, 0) <= (
            select (%(version_lists)s::text[])[list]::bigint[]
        )[array_position((select (%(job_type_lists)s::text[])[list]::bigint[]), job_type_id)] then available_at end as since
        from pgbroker.job
        where queue_id = wanted.id and state = {{ job.pending }}
          and (select paused_at is null from pgbroker.queue where id = wanted.id)
        order by claim_order, id
        limit %(most)s::bigint
    ) as found
) as pending
cross join lateral (
    select count(*) as jobs, min(available_at) as since
    from (
        select available_at
        from pgbroker.job
        where queue_id = wanted.id and state = {{ job.scheduled }} and available_at <= (select pgbroker.clock())
        order by available_at
        limit %(most)s::bigint
    ) as found
) as due
order by position;


-- name: join_wake_groups
-- purpose: record a worker's wake groups, and list the workers of each group that it joins or leaves
-- params:  worker_id bigint, registration text, group_ids bigint[]
-- returns: a group's ID (null if there are none) and the IDs of its workers; no rows if the worker's row is missing
--          or locked
-- locks:   the worker's row, skipped if it is locked
-- index:   worker_pkey, worker_live
-- The IDs must fit in a notification. Any further workers respond to every job.
with locked as materialized (
    select id, wake_groups
    from pgbroker.worker
    where id = %(worker_id)s::bigint and {{ is_registered }}
    for no key update skip locked
),
stored as (
    update pgbroker.worker set wake_groups = %(group_ids)s::bigint[] where id = (select id from locked)
),
live as materialized (
    select id, wake_groups
    from pgbroker.worker
    where stopped_at is null and id <> %(worker_id)s::bigint
      and heartbeat_at > pgbroker.clock() - 2 * heartbeat_seconds * interval '1 second'
    union all
    select id, %(group_ids)s::bigint[] from locked
)
select group_id, array(select id from live where group_id = any (wake_groups) order by id limit 600)
from locked
left join lateral (select distinct unnest(wake_groups || %(group_ids)s::bigint[]) as group_id) as changed on true;
