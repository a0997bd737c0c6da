-- The SQL for unknown_types.py: find, park and unpark the jobs of types that no live worker runs.


-- name: park_unknown_jobs
-- purpose: park jobs of unknown types at the head of their queue, so that claims don't have to scan them
-- params:  batch bigint, head bigint (pending rows scanned per queue), declared text[] (job types in this process's
--          code, which count as known even if every worker excludes them)
-- returns: job_type name, count
-- moves:   pending -> parked
-- locks:   job rows, by id, skipping locked rows
-- index:   job_claim
-- A type stays known for a minute after its last worker stops, so restarting workers parks nothing. Nothing is parked
-- if there are no live workers.
-- parked_on is the negated job type ID, which an index finds. Limits and sequences have positive keys, so no
-- acknowledgement wakes these jobs.
with known as materialized (
    select distinct unnest(job_type_ids) as id
    from pgbroker.worker
    where stopped_at is null or stopped_at > (select pgbroker.clock()) - interval '1 minute'
    union
    select id
    from pgbroker.job_type
    where name = any (%(declared)s::text[])
),
unknown as materialized (
    select head.id
    from pgbroker.queue as queue
    cross join lateral (
        select id, job_type_id
        from pgbroker.job
        where queue_id = queue.id and state = {{ job.pending }}
        order by claim_order, id
        limit %(head)s::bigint
    ) as head
    where exists (select 1 from pgbroker.worker where stopped_at is null)
      and head.job_type_id not in (select id from known)
    limit %(batch)s::bigint
),
free as materialized (
    select id
    from pgbroker.job
    where id = any (array(select id from unknown)) and state = {{ job.pending }}
    order by id
    for no key update skip locked
),
parked as (
    update pgbroker.job
    set state = {{ job.parked }}, parked_reason = {{ parked.unknown_type }}, parked_on = -job_type_id
    where id = any (array(select id from free))
    returning job_type_id
)
select coalesce(job_type.name, '#' || counted.job_type_id), counted.count
from (select job_type_id, count(*) from parked group by job_type_id) as counted
left join pgbroker.job_type as job_type on job_type.id = counted.job_type_id
order by 1;


-- name: wake_known_jobs
-- purpose: unpark jobs that were parked for an unknown type, once a live worker knows it
-- params:  batch bigint
-- returns: queue name, count
-- moves:   parked -> pending
-- locks:   job rows, skipping locked rows
-- index:   job_parked
with known as materialized (
    select distinct -unnest(job_type_ids) as key
    from pgbroker.worker
    where stopped_at is null
),
free as materialized (
    select id
    from pgbroker.job
    where state = {{ job.parked }} and parked_on = any (array(select key from known)) and parked_reason = {{ parked.unknown_type }}
    limit %(batch)s::bigint
    for no key update skip locked
),
woken as (
    update pgbroker.job
    set {{ unpark }}
    where id = any (array(select id from free))
    returning queue_id
)
select coalesce(queue.name, '#' || counted.queue_id), counted.count
from (select queue_id, count(*) from woken group by queue_id) as counted
left join pgbroker.queue as queue on queue.id = counted.queue_id
order by 1;


-- name: count_pending_types
-- purpose: count the pending jobs of each type at the head of each unpaused queue; none if all workers have stopped
-- params:  batch bigint (pending rows scanned in the head of each queue)
-- returns: job_type_id, queue, job_type name, waiting (among the rows scanned); most jobs first
-- index:   job_claim
with pending as materialized (
    select queue.name as queue, head.job_type_id, count(*) as waiting
    from pgbroker.queue
    cross join lateral (
        select job_type_id
        from pgbroker.job
        where queue_id = queue.id and state = {{ job.pending }}
        order by claim_order, id
        limit %(batch)s::bigint
    ) as head
    where queue.paused_at is null and exists (select from pgbroker.worker where stopped_at is null)
    group by queue.name, head.job_type_id
)
select job_type.id, pending.queue, job_type.name, pending.waiting
from pending
join pgbroker.job_type on job_type.id = pending.job_type_id
order by pending.waiting desc, pending.queue, job_type.name;


-- name: find_unknown_types
-- purpose: list the job types with waiting jobs that every live worker lacks or excludes; none if there are no live
--          workers
-- params:  batch bigint (parked jobs scanned per type), head bigint (pending jobs scanned per queue), lost_after float8
--          (heartbeats)
-- returns: name, waiting (among the rows scanned)
-- index:   job_claim, job_parked
-- Maintenance parks these jobs on their negated type ID, so an index finds them. Those that aren't parked yet are
-- either at the head of their queue or don't slow down claims.
with live as materialized (
    select job_type_ids
    from pgbroker.worker
    where stopped_at is null
      and heartbeat_at > (select pgbroker.clock()) - heartbeat_seconds * %(lost_after)s::float8 * interval '1 second'
),
pending as materialized (
    select head.job_type_id as id, count(*) as waiting
    from pgbroker.queue
    cross join lateral (
        select job_type_id
        from pgbroker.job
        where queue_id = queue.id and state = {{ job.pending }}
        order by claim_order, id
        limit %(head)s::bigint
    ) as head
    where exists (select 1 from live)
    group by head.job_type_id
),
unknown as materialized (
    select id, name, -id as key
    from pgbroker.job_type
    where exists (select 1 from live)
      and not exists (select 1 from live where job_type.id = any (live.job_type_ids))
),
counted as materialized (
    select unknown.name, coalesce(pending.waiting, 0) + parked.waiting as waiting
    from unknown
    left join pending on pending.id = unknown.id
    cross join lateral (
        select count(*) as waiting
        from (
            select 1
            from pgbroker.job
            where state = {{ job.parked }} and parked_on = unknown.key
            limit %(batch)s::bigint
        ) as row
    ) as parked
)
select name, waiting
from counted
where waiting > 0
order by waiting desc, name;


-- name: find_undeclared_types
-- purpose: list the job types with waiting jobs that neither a starting worker's code nor a live worker has
-- params:  declared text[] (job types in this process's code), head bigint (rows scanned per queue and state),
--          lost_after float8 (heartbeats)
-- returns: name
-- index:   job_claim, job_due, job_parked
-- No job is read if every job type is known.
with known as materialized (
    select distinct unnest(job_type_ids) as id
    from pgbroker.worker
    where stopped_at is null
      and heartbeat_at > (select pgbroker.clock()) - heartbeat_seconds * %(lost_after)s::float8 * interval '1 second'
),
unknown as materialized (
    select id, name, -id as key
    from pgbroker.job_type
    where name <> all (%(declared)s::text[]) and id not in (select id from known)
),
waiting as materialized (
    select distinct head.job_type_id as id
    from pgbroker.queue
    cross join lateral (
        (
            select job_type_id
            from pgbroker.job
            where queue_id = queue.id and state = {{ job.pending }}
            order by claim_order, id
            limit %(head)s::bigint
        )
        union all
        (
            select job_type_id
            from pgbroker.job
            where queue_id = queue.id and state = {{ job.scheduled }}
            order by available_at, id
            limit %(head)s::bigint
        )
    ) as head
)
select name
from unknown
where id in (select id from waiting)
   or (
       select true
       from pgbroker.job
       where state = {{ job.parked }} and parked_on = unknown.key
       order by claim_order, id
       limit 1
   )
order by name;


-- name: count_undeclared_tasks
-- purpose: count the unfinished Celery tasks of the types that this code doesn't have, for the doctor
-- params:  declared text[] (job types in this process's code), lost_after float8 (heartbeats), most bigint (jobs to check)
-- returns: name, count, whether a live worker has the type
-- index:   job_payload_pkey
-- No job is read if every job type is declared. Otherwise this can read all of them, because no index has the type.
with unknown as materialized (
    select id, name from pgbroker.job_type where name <> all (%(declared)s::text[])
),
found as materialized (
    select id, job_type_id
    from pgbroker.job
    where exists (select from unknown) and job_type_id = any (array(select id from unknown))
    limit %(most)s::bigint
)
select (select name from unknown where unknown.id = found.job_type_id), count(*), exists (
    select from pgbroker.worker
    where stopped_at is null and found.job_type_id = any (job_type_ids)
      and heartbeat_at > (select pgbroker.clock()) - heartbeat_seconds * %(lost_after)s::float8 * interval '1 second'
)
from found
where (select headers ? 'pgbroker.celery' from pgbroker.job_payload where job_id = found.id)
group by job_type_id;
