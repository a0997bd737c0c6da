-- The SQL for suspended_jobs.py: park and unpark jobs that are suspended by a quarantine or a circuit breaker.


-- name: park_suspended_jobs
-- purpose: park suspended jobs at the head of their queue, so that claims don't have to scan them
-- params:  batch bigint, head bigint (pending rows scanned per queue)
-- returns: job_type name, parked_reason, count
-- moves:   pending -> parked
-- locks:   job rows, by id, skipping locked rows
-- index:   job_claim
-- A job is suspended if its type is quarantined or guarded by a tripped breaker. A queue's breaker parks nothing, and
-- neither does a paused queue, because no claim scans those. parked_on is the negated job type ID, as for unknown
-- types. If nothing is suspended, no jobs are read.
with quarantined as materialized (
    select id from pgbroker.job_type where quarantined_at is not null
),
guarded as materialized (
    select unnest(job_type_ids) as id from pgbroker.breaker where state > {{ breaker.closed }}
),
probe as materialized (
    select unnest(probe_ids) as id from pgbroker.breaker where state > {{ breaker.closed }}
),
barred as materialized (
    select head.id
    from pgbroker.queue as queue
    cross join lateral (
        select id, job_type_id
        from pgbroker.job
        where queue_id = queue.id and state = {{ job.pending }}
        order by claim_order, id
        limit %(head)s::bigint
    ) as head
    where queue.paused_at is null
      and (exists (select from quarantined) or exists (select from guarded))
      and (
          head.job_type_id in (select id from quarantined)
          or (head.job_type_id in (select id from guarded) and head.id not in (select id from probe))
      )
    limit %(batch)s::bigint
),
free as materialized (
    select id
    from pgbroker.job
    where id = any (array(select id from barred)) and state = {{ job.pending }}
    order by id
    for no key update skip locked
),
parked as (
    update pgbroker.job
    set state = {{ job.parked }},
        parked_reason = case when job_type_id in (select id from quarantined) then {{ parked.quarantine }} else {{ parked.breaker }} end,
        parked_on = -job_type_id
    where id = any (array(select id from free))
    returning job_type_id, parked_reason
)
select coalesce(job_type.name, '#' || counted.job_type_id), counted.parked_reason, counted.count
from (select job_type_id, parked_reason, count(*) from parked group by 1, 2) as counted
left join pgbroker.job_type as job_type on job_type.id = counted.job_type_id
order by 1, 2;


-- name: find_released_keys
-- purpose: find the parking keys whose quarantine or breaker has ended
-- returns: parked_on
-- index:   job_parked
-- There are few distinct keys, so they are found with a loose index scan. A type that no live worker knows is skipped,
-- because its jobs would be parked again. Jobs that crashed their workers wait for an operator, although their error
-- isn't quarantined.
with recursive key as (
    (select parked_on from pgbroker.job where state = {{ job.parked }} and parked_on < 0 order by parked_on limit 1)
    union all
    select (
        select parked_on
        from pgbroker.job
        where state = {{ job.parked }} and parked_on < 0 and parked_on > key.parked_on
        order by parked_on
        limit 1
    )
    from key
    where key.parked_on is not null
),
known as materialized (
    select distinct unnest(job_type_ids) as id
    from pgbroker.worker
    where stopped_at is null
)
select parked_on
from key
where exists (
        select
        from pgbroker.job_type
        where job_type.id = -key.parked_on
          and quarantined_at is null
          and job_type.id in (select id from known)
          and job_type.id <> all (array(select unnest(job_type_ids) from pgbroker.breaker where state > {{ breaker.closed }}))
    )
   or exists (
        select
        from pgbroker.error_group
        where fingerprint = (select -key.parked_on)
          and quarantined_at is null
          and error_class <> 'django_pgbroker.WorkerLost'
    );


-- name: wake_suspended_jobs
-- purpose: unpark jobs after a quarantine ends or a breaker closes
-- params:  keys bigint[] (values of parked_on: a negated job type ID or a negated fingerprint), batch bigint
-- returns: queue name, count
-- moves:   parked -> pending
-- locks:   job rows, skipping locked rows
-- index:   job_parked
-- Job types that are still suspended, or suspended again, stay parked.
with free as materialized (
    select id
    from pgbroker.job
    where state = {{ job.parked }}
      and parked_on = any (
          array(
              select key
              from unnest(%(keys)s::bigint[]) as key
              where -key <> all (array(select id from pgbroker.job_type where quarantined_at is not null))
                and -key <> all (array(select unnest(job_type_ids) from pgbroker.breaker where state > {{ breaker.closed }}))
          )
      )
      and parked_reason in ({{ parked.quarantine }}, {{ parked.breaker }})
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
